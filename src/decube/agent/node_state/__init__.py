"""State that the components of a node share: informers, problems, the lease and pod status."""

"""State and roles of the store's replicas."""

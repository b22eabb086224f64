"""The published types of Kubernetes' API, and how their values are read."""

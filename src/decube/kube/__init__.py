"""The Kubernetes types, kinds and object helper functions that all components share."""

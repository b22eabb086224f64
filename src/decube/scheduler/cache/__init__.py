"""The scheduler's in-memory state of the cluster: nodes, the pods on them, and storage objects."""

"""Pods in DeCube's own REST and gRPC APIs (the flat API), as opposed to the Kubernetes API."""

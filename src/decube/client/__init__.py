"""Clients of DeCube's REST API and of the Kubernetes API."""

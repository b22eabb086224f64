"""Kubernetes' e2e specs on a cluster of real nodes: `make conformance`."""

"""Secrets that a job does not own: shared ones, Kubernetes Secrets, and those in Vault."""

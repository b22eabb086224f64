"""Loads a Compose project, and translates it into Kubernetes objects."""

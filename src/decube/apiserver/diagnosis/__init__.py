"""Finds what is wrong with Kubernetes objects and its root cause, for `decube why`."""

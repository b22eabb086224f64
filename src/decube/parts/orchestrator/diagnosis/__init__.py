"""Finds what is wrong with Kubernetes objects, and follows it to the root cause."""

"""Defaulting and validation that the registry and the agent share, like `pkg/apis/core/validation`.

A `validate_*` function takes a value, its field `path` and the `errors` to append to. The messages
are those of Kubernetes, byte for byte. Nodes run this code, so it never imports the registry.
"""

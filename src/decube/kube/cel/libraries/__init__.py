"""The functions of CEL, and of the extensions of cel-go that Kubernetes enables."""

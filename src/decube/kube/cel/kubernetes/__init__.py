"""Kubernetes' CEL libraries, and the types and values of objects with an OpenAPI schema."""

"""The OpenAPI schemas of CustomResourceDefinitions: pruning, defaulting and validation."""

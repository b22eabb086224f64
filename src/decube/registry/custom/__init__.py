"""Custom resources: the kinds that CustomResourceDefinitions define, and their schemas."""

"""The OpenAPI v2 and v3 documents of built-in kinds and custom resources."""

"""The REST API of problems."""

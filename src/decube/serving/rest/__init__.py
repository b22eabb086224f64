"""The REST server: routing, request parsing, access control, errors and streams."""

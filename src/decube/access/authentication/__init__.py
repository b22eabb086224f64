"""Authenticates requests: bearer tokens, signed tokens, external JWTs, client certificates."""

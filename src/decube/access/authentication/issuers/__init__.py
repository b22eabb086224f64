"""Authenticates JWTs of external (OIDC) issuers, from Kubernetes' configuration file."""

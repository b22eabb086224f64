"""The identity of runs: their tokens for the cluster, and OIDC tokens for other services."""

"""The identity of runs: their ServiceAccounts, their tokens, and OIDC tokens for other services."""

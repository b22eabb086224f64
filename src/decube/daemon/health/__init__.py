"""Health checks: their rules, and the Unix socket that `decube health` queries."""

"""Facts about the replicated PostgreSQL databases of applications."""

"""The translation of replicated PostgreSQL services."""

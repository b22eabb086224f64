"""Replicated PostgreSQL services, which run as clusters of CloudNativePG (design note 0131)."""

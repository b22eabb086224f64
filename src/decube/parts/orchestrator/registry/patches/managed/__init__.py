"""Managed fields: which client set which fields of an object, and server-side apply."""

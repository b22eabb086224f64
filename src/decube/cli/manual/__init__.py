"""`decube manual`."""

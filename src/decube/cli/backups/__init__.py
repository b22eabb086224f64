"""`decube backups`."""

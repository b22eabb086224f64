"""Snapshots and backups as hashed, compressed, encrypted chunks in a directory or bucket."""

"""Moves volumes between nodes, as operations of the leader of backups."""

"""The leader's operations on volumes: requests for backups, restores and moves."""

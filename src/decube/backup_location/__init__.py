"""The location of snapshots and backups that a command sets for all servers."""

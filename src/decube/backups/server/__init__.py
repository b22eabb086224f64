"""The servers' side of backups: repositories, records, and the leader's operations."""

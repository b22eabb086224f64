"""Repairs jobs and credentials after a restore or a lossy promotion; see design note 0023."""

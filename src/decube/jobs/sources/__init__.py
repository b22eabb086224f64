"""Keeps jobs and schedules in sync with Git repositories; see design note 0071."""

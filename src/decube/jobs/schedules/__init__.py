"""Schedules: launch runs of a job by a cron expression, or once at a given date."""

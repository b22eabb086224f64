"""The REST routes of jobs, secrets, runs, logs, schedules and executors, with their JSON bodies."""

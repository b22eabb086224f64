"""The Prometheus metrics of runs, queues, executors, workflows, schedules and triggers."""

"""Executes the runs of jobs with steps. Design: docs/internals/design/0032-workflows.md."""

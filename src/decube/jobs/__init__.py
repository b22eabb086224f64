"""The job runner: published jobs, their runs, schedules and logs, and the executors that run them.

A *job* is a reusable definition, a *run* is one request to execute it, and an *attempt* is one
start of a run on an *executor*. These jobs are independent of the orchestrator's Kubernetes Jobs.
"""

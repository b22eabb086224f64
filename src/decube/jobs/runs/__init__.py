"""Runs of jobs: their state machine, storage, history, and dispatch to executors."""

"""Dispatches pending runs to executors, which long-poll for work and report the results."""

"""Evaluates CEL expressions in a worker process with CPU and memory limits."""

"""What the orchestrator asks of jobs about a namespace: its usage, and its deletion."""

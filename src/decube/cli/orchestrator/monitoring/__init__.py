"""What `logs`, `why` and `top` show of the past: deleted pods, and the history of usage."""

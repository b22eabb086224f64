"""Notifies webhooks, Slack and mail receivers when a run finishes or awaits approval."""

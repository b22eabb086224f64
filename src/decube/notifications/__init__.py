"""Sends mail and webhooks, for alerts and for the notifications of jobs."""

"""Triggers: signed webhooks that start runs."""

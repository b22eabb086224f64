"""The rules of webhooks' configurations, and of admission policies."""

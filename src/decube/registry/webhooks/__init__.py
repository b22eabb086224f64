"""The HTTPS client for admission and conversion webhooks."""

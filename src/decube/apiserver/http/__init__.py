"""The HTTP layer that all handlers share: requests, content negotiation, options and responses."""

"""Policies in CEL that check requests in this server."""

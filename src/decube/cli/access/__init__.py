"""Commands for authentication and access control."""

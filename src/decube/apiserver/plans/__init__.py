"""The route of `decube plan`: what enters a sandbox, and what a user may learn from it."""

"""Admission control: the built-in plugins, and users' webhooks and CEL policies."""

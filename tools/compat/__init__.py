"""Runs the tests and guides of released commits against today's product: `make test-compat`."""

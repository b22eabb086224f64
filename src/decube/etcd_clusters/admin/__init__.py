"""Changes that an administrator requests: validated first, then applied."""

"""The web page, which uses the public APIs with the permissions of its user."""

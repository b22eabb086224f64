"""Facts about the kinds of dynamic resource allocation."""

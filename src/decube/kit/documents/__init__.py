"""Parsers for untrusted JSON and YAML, with limits on size, depth and alias expansion."""

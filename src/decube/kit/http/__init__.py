"""HTTP/1.1 without a framework: message heads, a small server, and blocking requests."""

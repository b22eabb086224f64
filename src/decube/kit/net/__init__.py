"""Network addresses and Unix sockets."""

"""HTTP/1.1 and TLS below ASGI: the listener, and the protocol of its connections."""

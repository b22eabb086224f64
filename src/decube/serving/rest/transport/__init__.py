"""The ASGI side of the HTTP server in `crates/http-server`: its listener and its requests."""

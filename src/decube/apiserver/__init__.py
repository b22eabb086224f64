"""The Kubernetes API over HTTP. `app` is the ASGI application, and `router` picks the handler."""

"""The HTTP and gRPC servers: TLS, limits, errors, streams and OpenAPI. Parts add the routes."""

"""gRPC without grpcio: status codes, and the client of the Rust core."""

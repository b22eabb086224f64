"""DeCube's own small APIs, over REST and gRPC. They do not import each other."""

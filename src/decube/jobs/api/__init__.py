"""The APIs of jobs: REST, gRPC, and the authentication that both share."""

"""The gRPC services of the job runner Octavius, so that its clients and executors keep working."""

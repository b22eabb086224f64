"""A client of etcd's v3 API that uses the JSON gateway instead of gRPC."""

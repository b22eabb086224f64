# Settings for a first server on this machine: decube up --config config/config.yaml
#
# Only programs on this machine can connect. Before you listen on other interfaces, turn on TLS:
# `decube manual tls`. deploy/config/config.yaml is an example for a service.
#
# Omitted keys have their defaults, see `decube manual configuration`. Each key is also a
# variable: node.data_dir is DECUBE_NODE_DATA_DIR. `decube config show --config FILE` prints all values.
node:
  id: "node-1"
  # Without this key: /var/lib/decube if it is writable, else ~/.local/state/decube.
  data_dir: "./data"
  listen_address: "127.0.0.1:2379"

etcd:
  # History for watches and reads of old revisions.
  auto_compaction_retention: "1h"
  quota_backend_bytes: 4GiB

api:
  rest:
    address: "127.0.0.1:8080"
    # Allowed CORS origins, for example https://console.example.
    cors_origins: []
  grpc:
    address: "127.0.0.1:9090"

snapshot:
  interval: "1h"
  retention_count: 10

logging:
  level: "info"
  format: "auto"

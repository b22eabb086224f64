# Every key may also be given in the environment: node.data_dir is DECUBE_NODE_DATA_DIR, a list goes
# by commas. `decube config show --config FILE` tells each value and where it came from;
# docs/reference/configuration.md explains all keys.
node:
  id: "node-1"
  data_dir: "/var/lib/decube"
  listen_address: "0.0.0.0:2379"
  peer_addresses:
    - "node-1:2380"
    - "node-2:2380"
    - "node-3:2380"

etcd:
  name: "node-1"
  data_dir: "/var/lib/decube/etcd"
  wal_dir: "/var/lib/decube/etcd/wal"
  snapshot_count: 10000
  heartbeat_interval: 100
  election_timeout: 1000
  max_snapshots: 5
  max_wals: 5
  auto_compaction_retention: "1h"
  quota_backend_bytes: 4294967296

api:
  rest:
    enabled: true
    address: "0.0.0.0:8080"
    cors_origins:
      - "*"
  grpc:
    enabled: true
    address: "0.0.0.0:9090"

replication:
  enabled: true
  peer_timeout: 5s
  retry_interval: 1s
  max_retries: 3

snapshot:
  enabled: true
  interval: 1h
  retention_count: 10
  compression: true

logging:
  level: "info"
  format: "json"
  output: "stdout"
  max_size: 100
  max_backups: 3
  max_age: 28

security:
  tls_enabled: false
  cert_file: ""
  key_file: ""
  ca_file: ""

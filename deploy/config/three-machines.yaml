# One DeCube on three machines. Copy this file unchanged to /etc/decube/config.yaml on each of them,
# with etcd 3.4 to 3.7 and its etcdutl on PATH. `decube manual three-machines` describes the steps.
store:
  backend: cluster

node:
  data_dir: "/var/lib/decube"
  # All three machines, this one included. Each server finds its own entry.
  peer_addresses:
    - "10.0.0.1:2380"
    - "10.0.0.2:2380"
    - "10.0.0.3:2380"
  # The machines reach each other's etcd, with certificates derived from the cluster secret.
  listen_address: ":2379"

# The cluster secret is DECUBE_CLUSTER_SECRET in /etc/decube/environment.
cluster:
  # A lost cluster waits for `decube cluster restore`.
  restore: "ask"

snapshot:
  # Backups must survive the machines: a bucket, or a directory that all of them mount.
  # location: "s3://bucket/decube"
  interval: "1h"

logging:
  format: "json"
  output: "/var/log/decube/decube.log"

security:
  tls_enabled: false

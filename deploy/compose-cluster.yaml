# One DeCube on three nodes, of which any may fail:
#
#     export DECUBE_CLUSTER_SECRET=$(openssl rand -hex 32)
#     docker compose -f deploy/compose-cluster.yaml up --build --wait
#
# Only this machine can connect to the published ports, because REST and gRPC have no TLS. etcd requires a certificate, see
# `decube manual three-machines`.
name: decube-cluster

x-node: &node
  image: decube
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  restart: unless-stopped
  stop_grace_period: 30s
  networks: [decube]
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # The same for all nodes: each finds its own entry.
  environment:
    DECUBE_STORE_BACKEND: cluster
    DECUBE_NODE_PEER_ADDRESSES: decube-node1:2380,decube-node2:2380,decube-node3:2380
    DECUBE_CLUSTER_SECRET: ${DECUBE_CLUSTER_SECRET:?set it to a secret, the same for all nodes}
  healthcheck:
    test: ["CMD", "decube", "health", "--exclude", "NOSPACE"]
    interval: 30s
    timeout: 10s
    start_period: 60s
    start_interval: 2s
    retries: 3

services:
  decube-node1:
    <<: *node
    hostname: decube-node1
    volumes: ["node1:/var/lib/decube"]
    ports: ["127.0.0.1:2379:2379", "127.0.0.1:8080:8080", "127.0.0.1:9090:9090"]

  decube-node2:
    <<: *node
    hostname: decube-node2
    volumes: ["node2:/var/lib/decube"]
    ports: ["127.0.0.1:2381:2379", "127.0.0.1:8081:8080", "127.0.0.1:9091:9090"]

  decube-node3:
    <<: *node
    hostname: decube-node3
    volumes: ["node3:/var/lib/decube"]
    ports: ["127.0.0.1:2383:2379", "127.0.0.1:8082:8080", "127.0.0.1:9092:9090"]

networks:
  decube:

volumes:
  node1:
  node2:
  node3:

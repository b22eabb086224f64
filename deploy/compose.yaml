# A primary and two standbys on one machine, as a trial of replication:
#
#     export DECUBE_REPLICATION_TOKEN=$(openssl rand -hex 32)
#     docker compose -f deploy/compose.yaml up --build --wait
#
# Only this machine can connect to the published ports, because there is no TLS.
name: decube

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
  healthcheck:
    test: ["CMD", "decube", "health", "--exclude", "NOSPACE"]
    interval: 30s
    timeout: 10s
    start_period: 60s
    start_interval: 2s
    retries: 3

x-environment: &environment
  DECUBE_REPLICATION_LISTEN_ADDRESS: 0.0.0.0:2380
  DECUBE_REPLICATION_TOKEN: ${DECUBE_REPLICATION_TOKEN:?set it to a secret, the same for all nodes}
  # Secrets of jobs need it, the same for all nodes: `decube manual cluster-secret`.
  DECUBE_CLUSTER_SECRET: ${DECUBE_CLUSTER_SECRET:-}

services:
  decube-node1:
    <<: *node
    environment:
      <<: *environment
      DECUBE_NODE_ID: node-1
      DECUBE_NODE_ADVERTISE_HOST: decube-node1
      DECUBE_REPLICATION_ROLE: primary
      DECUBE_NODE_PEER_ADDRESSES: decube-node2:2380,decube-node3:2380
    volumes: ["node1:/var/lib/decube"]
    ports:
      - "127.0.0.1:2379:2379"
      - "127.0.0.1:2380:2380"
      - "127.0.0.1:8080:8080"
      - "127.0.0.1:9090:9090"

  decube-node2:
    <<: *node
    environment:
      <<: *environment
      DECUBE_NODE_ID: node-2
      DECUBE_NODE_ADVERTISE_HOST: decube-node2
      DECUBE_REPLICATION_ROLE: standby
      DECUBE_NODE_PEER_ADDRESSES: decube-node1:2380,decube-node3:2380
    volumes: ["node2:/var/lib/decube"]
    ports:
      - "127.0.0.1:2381:2379"
      - "127.0.0.1:2382:2380"
      - "127.0.0.1:8081:8080"
      - "127.0.0.1:9091:9090"

  decube-node3:
    <<: *node
    environment:
      <<: *environment
      DECUBE_NODE_ID: node-3
      DECUBE_NODE_ADVERTISE_HOST: decube-node3
      DECUBE_REPLICATION_ROLE: standby
      DECUBE_NODE_PEER_ADDRESSES: decube-node1:2380,decube-node2:2380
    volumes: ["node3:/var/lib/decube"]
    ports:
      - "127.0.0.1:2383:2379"
      - "127.0.0.1:2384:2380"
      - "127.0.0.1:8082:8080"
      - "127.0.0.1:9092:9090"

networks:
  decube:

volumes:
  node1:
  node2:
  node3:

# One file for all machines of an etcd cluster. `decube manual cluster` explains it.
apiVersion: decube/v1
requiredClusterSize: 3
dataDir: /var/lib/decube-cluster

# The machines: the same list everywhere. Other ways to find them: `decube manual cluster-discovery`
discovery:
  initialPeers: [10.0.0.1, 10.0.0.2, 10.0.0.3]

# A file with a secret of 32 random bytes, the same everywhere: openssl rand -hex 32
gossip:
  keyFile: /etc/decube/gossip.key

# Certificates for etcd: decube cluster certs init, then generate
caCert: /etc/decube/certs/ca.crt

# A bucket, or a directory that all machines mount.
snapshot:
  location: s3://backups/etcd
  interval: 10m

# Health checks of load balancers, and metrics.
apiAddr: ":8008"

# A commit waits for one standby. node-1 is for the operator and the writer.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: shop}
spec:
  instances: 3
  imageName: ghcr.io/cloudnative-pg/postgresql:18
  storage: {size: 1Gi}
  smartShutdownTimeout: 5  # The writer never disconnects.
  postgresql:
    synchronous: {method: any, number: 1, failoverQuorum: true}
  affinity:
    podAntiAffinityType: required
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [node-1]}]
  bootstrap:
    initdb:
      postInitApplicationSQL:
      - CREATE TABLE writes (id uuid DEFAULT gen_random_uuid())
      - GRANT ALL ON writes TO app
---
# It prints the id of each row after its commit.
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  nodeSelector: {kubernetes.io/hostname: node-1}
  containers:
  - name: main
    image: ghcr.io/cloudnative-pg/postgresql:18
    env:
    - name: URI
      valueFrom: {secretKeyRef: {name: shop-app, key: uri}}
    command: [sh, -c]
    args:
    - |
      while sleep 1; do
        echo 'INSERT INTO writes DEFAULT VALUES RETURNING id \watch 0.02' |
          psql -qAt "$URI?connect_timeout=5&tcp_user_timeout=10000&keepalives_idle=5&keepalives_interval=1"
      done

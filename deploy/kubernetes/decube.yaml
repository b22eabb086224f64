# One DeCube server in Kubernetes: kubectl apply -f deploy/kubernetes/decube.yaml
#
# The store is in this one process. For high availability, set DECUBE_STORE_BACKEND=etcd and
# DECUBE_STORE_ENDPOINTS to an etcd cluster, and increase the number of replicas.
apiVersion: v1
kind: Service
metadata:
  name: decube
  labels: {app.kubernetes.io/name: decube}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: decube}
  ports:
    - {name: etcd, port: 2379, targetPort: etcd}
    - {name: rest, port: 8080, targetPort: rest}
    - {name: grpc, port: 9090, targetPort: grpc}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: decube
  labels: {app.kubernetes.io/name: decube}
spec:
  serviceName: decube
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: decube}
  template:
    metadata:
      labels: {app.kubernetes.io/name: decube}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
        prometheus.io/path: /metrics
        # With TLS, add prometheus.io/scheme: https
    spec:
      # Longer than node.shutdown_timeout.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: decube
          image: decube
          imagePullPolicy: IfNotPresent
          env:
            - name: DECUBE_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: DECUBE_NODE_ADVERTISE_HOST
              value: $(DECUBE_NODE_ID).decube
            - name: DECUBE_ETCD_QUOTA_BACKEND_BYTES
              value: "1073741824"
          ports:
            - {name: etcd, containerPort: 2379}
            - {name: rest, containerPort: 8080}
            - {name: grpc, containerPort: 9090}
          # `decube health` works on every backend, with TLS and with client certificates. A large
          # store needs time for its recovery.
          startupProbe:
            exec: {command: [decube, health, --exclude, NOSPACE]}
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 180
          readinessProbe:
            exec: {command: [decube, health, --exclude, NOSPACE]}
            periodSeconds: 10
            timeoutSeconds: 10
          # After an IO error the store rejects writes until a restart.
          livenessProbe:
            exec: {command: [decube, health, --exclude, NOSPACE]}
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 3
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            # The store is in memory. A restore needs twice the quota.
            limits: {memory: 3Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/decube}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi

# Prometheus and CoreDNS for `test_addon_pods.py`. Both use the API with their service account.
apiVersion: v1
kind: ServiceAccount
metadata: {name: observer}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: observer}
rules:
- apiGroups: ["", discovery.k8s.io]
  resources: [endpoints, endpointslices, namespaces, nodes, nodes/metrics, pods, services]
  verbs: [get, list, watch]
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: observer}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: observer}
subjects: [{kind: ServiceAccount, name: observer, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: observer}
data:
  Corefile: |
    .:53 {
      kubernetes cluster.local
      ready
      prometheus :9153
    }
  prometheus.yml: |
    global: {scrape_interval: 5s}
    scrape_configs:
    - job_name: apiserver
      scheme: https
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      kubernetes_sd_configs: [{role: endpoints}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_service_name], regex: kubernetes, action: keep}
    - job_name: cadvisor
      scheme: https
      metrics_path: /metrics/cadvisor
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      kubernetes_sd_configs: [{role: node}]
    - job_name: pods
      kubernetes_sd_configs: [{role: pod}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_number], regex: "9153", action: keep}
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus}
spec:
  serviceAccountName: observer
  volumes: [{name: config, configMap: {name: observer}}]
  containers:
  - name: main
    image: quay.io/prometheus/prometheus:v2.34.0
    args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/tmp/data]
    volumeMounts: [{name: config, mountPath: /config}]
    readinessProbe: {httpGet: {path: /-/ready, port: 9090}}
---
apiVersion: v1
kind: Pod
metadata: {name: coredns, labels: {app: coredns}}
spec:
  serviceAccountName: observer
  volumes: [{name: config, configMap: {name: observer}}]
  containers:
  - name: main
    image: registry.k8s.io/coredns/coredns:v1.8.4
    args: [-conf, /config/Corefile]
    ports: [{containerPort: 9153}]
    volumeMounts: [{name: config, mountPath: /config}]
    readinessProbe: {httpGet: {path: /ready, port: 8181}}
---
apiVersion: v1
kind: Service
metadata: {name: coredns}
spec:
  selector: {app: coredns}
  ports: [{port: 53, protocol: UDP}]

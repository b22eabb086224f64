# For a Prometheus that runs as a pod. It scrapes servers and nodes with its service account, which
# needs the permissions in `decube manual monitoring#alerts-and-a-dashboard`.
global:
  scrape_interval: 30s
rule_files:
  - alerts.yaml
  - node-alerts.yaml
scrape_configs:
  - job_name: decube
    scheme: https
    authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
    tls_config: &ca {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
    kubernetes_sd_configs:
      - {role: endpoints, namespaces: {names: [default]}}
    relabel_configs:
      - source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpoint_port_name]
        regex: kubernetes;https
        action: keep
  - job_name: kubelet
    scheme: https
    authorization: *token
    tls_config: *ca
    kubernetes_sd_configs: [{role: node}]
    relabel_configs: &as-kubelet
      - {target_label: job, replacement: kubelet}
      - {target_label: metrics_path, source_labels: [__metrics_path__]}
  - job_name: cadvisor
    metrics_path: /metrics/cadvisor
    scheme: https
    authorization: *token
    tls_config: *ca
    kubernetes_sd_configs: [{role: node}]
    relabel_configs: *as-kubelet
  - job_name: probes
    metrics_path: /metrics/probes
    scheme: https
    authorization: *token
    tls_config: *ca
    kubernetes_sd_configs: [{role: node}]
    relabel_configs: *as-kubelet

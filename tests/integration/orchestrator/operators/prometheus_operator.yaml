apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: main}
spec:
  image: docker.io/prom/prometheus:v2.34.0
  version: v2.34.0
  replicas: 2
  serviceAccountName: prometheus
  scrapeInterval: 5s
  evaluationInterval: 5s
  serviceMonitorSelector: {}
  ruleSelector: {}
  securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 2000}
  storage:
    volumeClaimTemplate:
      spec: {resources: {requests: {storage: 1Gi}}}
---
# As in kube-prometheus. The operator keeps the endpoints of this Service.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: kubelet}
spec:
  namespaceSelector: {matchNames: [kube-system]}
  selector: {matchLabels: {app.kubernetes.io/name: kubelet}}
  endpoints:
  - port: https-metrics
    path: /metrics/cadvisor
    scheme: https
    honorLabels: true
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig: {insecureSkipVerify: true}

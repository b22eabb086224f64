# What a small k3s cluster has beside its Helm releases.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: reader, namespace: default}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {name: reader}
  rules: [{apiGroups: ["*"], resources: ["*"], verbs: [get, list]}]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: reader}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader}
  subjects: [{kind: ServiceAccount, name: reader, namespace: default}]
- {apiVersion: v1, kind: ConfigMap, metadata: {name: coredns, namespace: kube-system}}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: local-path}
  provisioner: rancher.io/local-path
  volumeBindingMode: WaitForFirstConsumer
- apiVersion: v1
  kind: PersistentVolume
  metadata:
    name: pvc-1
    annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}
  spec:
    storageClassName: local-path
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteOnce]
    claimRef: {namespace: shop, name: data-db-0}
    local: {path: /var/lib/rancher/k3s/storage/pvc-1_shop_data-db-0}
    nodeAffinity:
      required:
        nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [old]}]
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db, namespace: shop}
  spec:
    replicas: 1
    serviceName: db
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
    selector: {matchLabels: {app: db}}
    template:
      metadata: {labels: {app: db}}
      spec: {containers: [{name: db, image: db}]}
    volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: local-path
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
- apiVersion: v1
  kind: Service
  metadata: {name: db, namespace: shop}
  spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}
- apiVersion: v1
  kind: Service
  metadata: {name: front, namespace: shop}
  spec: {type: NodePort, selector: {app: shop}, ports: [{port: 80, nodePort: 30080}]}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: report, namespace: shop}
  spec:
    schedule: 0 0 29 2 *
    suspend: false
    jobTemplate:
      spec:
        template: &once
          spec: {restartPolicy: Never, containers: [{name: main, image: shop}]}
- {apiVersion: batch/v1, kind: Job, metadata: {name: running, namespace: shop}, spec: {template: *once}}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: finished, namespace: shop}
  spec: {completions: 0, template: *once}
- apiVersion: v1
  kind: Pod
  metadata: {name: bare, namespace: shop}
  spec: {containers: [{name: main, image: shop}]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: guard}
  webhooks:
  - name: guard.shop.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: shop, name: front}}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [services], operations: [CREATE]}]
    objectSelector: {matchLabels: {app.kubernetes.io/managed-by: Helm}}

# Valid objects that get warnings.
apiVersion: apps/v1
kind: Deployment
metadata: {name: with.dots}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations:
        scheduler.alpha.kubernetes.io/critical-pod: ""
        seccomp.security.alpha.kubernetes.io/pod: runtime/default
        container.apparmor.security.beta.kubernetes.io/web: runtime/default
    spec:
      terminationGracePeriodSeconds: -1
      nodeSelector: {beta.kubernetes.io/os: linux}
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: failure-domain.beta.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}
      affinity:
        podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 1, preference: {matchExpressions: [{key: node-role.kubernetes.io/master, operator: Exists}]}}
      hostAliases: [{ip: "2001:DB8::1"}, {ip: "2001:DB8::1"}]
      imagePullSecrets: [{name: a}, {name: a}, {name: ""}]
      containers:
      - name: web
        image: nginx
        resources: {limits: {memory: 100m}}
        env: [{name: A, value: one}, {name: A, value: two}, {name: A, value: "$(A) more"}]
        ports: [{name: http, containerPort: 80}, {containerPort: 81, hostIP: 10.0.0.1}]
      - {name: other, image: nginx, ports: [{name: http, containerPort: 80}, {containerPort: 81, hostPort: 81}]}
---
apiVersion: v1
kind: Pod
metadata: {name: with.dots}
spec:
  containers: [{name: web, image: nginx}]
  volumes:
  - {name: old, gitRepo: {repository: any}}
  - {name: files, configMap: {name: web, items: [{key: a, path: a}, {key: b, path: a/b}]}}
  - name: all
    projected: {sources: [{}, {secret: {name: web, items: [{key: a, path: token}]}}, {serviceAccountToken: {path: token/a}}]}
---
apiVersion: apps/v1
kind: StatefulSet
spec:
  revisionHistoryLimit: -1
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 500m}}}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: with.dots}
spec:
  schedule: "@daily"
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 200000
      parallelism: 20000
      template: {spec: {restartPolicy: Never, containers: [{name: work, image: work}]}}
---
apiVersion: v1
kind: Service
metadata: {annotations: {service.kubernetes.io/topology-aware-hints: auto}}
spec: {clusterIP: None, sessionAffinity: ClientIP, externalIPs: [192.0.2.1], externalName: example.com, trafficDistribution: PreferClose}
---
apiVersion: v1
kind: Service
spec: {ports: [{port: 80}], externalIPs: ["2001:DB8::1"]}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
stringData: {tls.crt: "", tls.key: ""}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
stringData:
  tls.crt: "-----BEGIN CERTIFICATE-----\n<your-certificate>\n-----END CERTIFICATE-----\n"
  tls.key: "-----BEGIN PRIVATE KEY-----\n<your-key>\n-----END PRIVATE KEY-----\n"
---
apiVersion: v1
kind: ServiceAccount
metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}
---
apiVersion: v1
kind: ResourceQuota
spec: {hard: {cpu: "2", limits.cpu: "1"}}
---
apiVersion: v1
kind: Node
spec: {externalID: any}
---
apiVersion: v1
kind: PersistentVolume
metadata: {annotations: {volume.beta.kubernetes.io/storage-class: fast}}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Recycle, cephfs: {monitors: [a]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {annotations: {volume.beta.kubernetes.io/storage-class: fast}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 500m}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {annotations: {kubernetes.io/ingress.class: nginx}}
spec: {rules: [{host: example.com}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
spec: {egress: [{to: [{ipBlock: {cidr: "2001:DB8::/64"}}]}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
addressType: FQDN
endpoints: [{addresses: [example.com]}]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
provisioner: any
allowedTopologies: [{matchLabelExpressions: [{key: failure-domain.beta.kubernetes.io/zone, values: [a]}]}]
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
handler: any
scheduling: {nodeSelector: {beta.kubernetes.io/arch: amd64}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: missing, name: hook}}
  rules: [{apiGroups: [authentication.k8s.io], apiVersions: [v1], operations: [CREATE], resources: [tokenreviews]}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: formats.parity.example.com}
spec:
  group: parity.example.com
  scope: Cluster
  names: {plural: formats, kind: Format}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {a: {type: string, format: colour}, b: {type: integer, format: int64}}}}

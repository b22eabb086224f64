# Kinds of the core group. `tests/support/orchestrator/examples.py` describes these files.
apiVersion: v1
kind: ConfigMap
data: {key: value}
binaryData: {raw: AAE=}
immutable: true
---
apiVersion: v1
kind: Secret
type: kubernetes.io/basic-auth
data: {username: YW5u}
stringData: {password: secret}
---
apiVersion: v1
kind: ServiceAccount
secrets: [{name: token, namespace: other}]
imagePullSecrets: [{name: registry}]
automountServiceAccountToken: false
---
apiVersion: v1
kind: Namespace
spec: {finalizers: [example.com/keep]}
status: {phase: Active, conditions: [{type: Checked, status: "True"}]}
---
apiVersion: v1
kind: Endpoints
subsets:
- addresses: [{ip: 10.1.0.1, hostname: a, nodeName: one}]
  notReadyAddresses: [{ip: 10.1.0.2}]
  ports: [{name: http, port: 80, protocol: TCP, appProtocol: http}]
---
apiVersion: v1
kind: Event
involvedObject: {kind: Pod, name: web, namespace: $NAMESPACE}
reason: Started
message: It has started.
type: Normal
count: 2
source: {component: kubelet}
firstTimestamp: "2020-01-01T00:00:00Z"
---
apiVersion: v1
kind: LimitRange
spec:
  limits:
  - {type: Container, min: {cpu: 100m}, max: {cpu: "1"}, default: {cpu: 500m}, maxLimitRequestRatio: {cpu: "4"}}
  - {type: PersistentVolumeClaim, max: {storage: 1Gi}}
---
apiVersion: v1
kind: ResourceQuota
spec:
  hard: {pods: "3", requests.cpu: "1"}
  scopes: [NotBestEffort]
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}
status: {hard: {pods: "3"}, used: {pods: "1"}}
---
apiVersion: v1
kind: Node
spec:
  podCIDRs: [10.244.9.0/24]
  providerID: any://one
  unschedulable: true
  taints: [{key: spot, value: "yes", effect: NoSchedule}]
status:
  capacity: {cpu: "2", pods: "10"}
  addresses: [{type: InternalIP, address: 192.0.2.7}]
  conditions: [{type: Ready, status: "False"}]
---
apiVersion: v1
kind: PersistentVolume
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: fast
  volumeAttributesClassName: gold
  csi: {driver: csi.example.com, volumeHandle: one, nodePublishSecretRef: {name: a, namespace: b}}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]}]}}
status: {phase: Available}
---
apiVersion: v1
kind: PodTemplate
template:
  spec:
    os: {name: linux}
    imagePullSecrets: [{name: registry}]
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [one]}]}]
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {matchLabels: {app: web}}}}
    volumes:
    - {name: host, hostPath: {path: /data, type: Directory}}
    - name: all
      projected:
        sources:
        - serviceAccountToken: {path: token, expirationSeconds: 600}
        - downwardAPI: {items: [{path: cpu, resourceFieldRef: {containerName: web, resource: limits.cpu, divisor: 1m}}]}
    initContainers:
    - name: sidecar
      image: proxy
      restartPolicy: Always
      startupProbe: {grpc: {port: 90}, terminationGracePeriodSeconds: 5}
    containers:
    - name: web
      image: nginx
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [3]}}]
      readinessProbe: {httpGet: {port: 80, httpHeaders: [{name: Host, value: web}]}}
      volumeMounts: [{name: host, mountPath: /data, readOnly: true, recursiveReadOnly: Enabled}]
      securityContext: {runAsUser: 1, seccompProfile: {type: Localhost, localhostProfile: web.json}}
---
apiVersion: v1
kind: ReplicationController
spec:
  replicas: 2
  selector: {app: web}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: nginx}]}}
status: {replicas: 2, readyReplicas: 1, availableReplicas: 1, observedGeneration: 1}
---
apiVersion: v1
kind: Service
spec:
  type: LoadBalancer
  loadBalancerClass: example.com/any
  loadBalancerSourceRanges: [10.0.0.0/8]
  allocateLoadBalancerNodePorts: false
  trafficDistribution: PreferSameZone
  ports: [{port: 80}]
status: {loadBalancer: {ingress: [{ip: 192.0.2.1, ipMode: Proxy}, {hostname: example.com}]}}

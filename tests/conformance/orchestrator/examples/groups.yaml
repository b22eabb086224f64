# Kinds of the named groups. `tests/support/orchestrator/examples.py` describes these files.
apiVersion: apps/v1
kind: ControllerRevision
revision: 1
data: {}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  targetCPUUtilizationPercentage: 50
status: {currentReplicas: 1, desiredReplicas: 2, currentCPUUtilizationPercentage: 70}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  metrics:
  - {type: Pods, pods: {metric: {name: rate}, target: {type: AverageValue, averageValue: "5"}}}
  - {type: External, external: {metric: {name: queue}, target: {type: Value, value: "5"}}}
  - type: Object
    object: {metric: {name: rate}, describedObject: {kind: Service, name: web}, target: {type: Value, value: "5"}}
  - type: ContainerResource
    containerResource: {name: cpu, container: web, target: {type: Utilization, averageUtilization: 50}}
---
apiVersion: events.k8s.io/v1
kind: Event
eventTime: "2020-01-01T00:00:00.000000Z"
regarding: {kind: Pod, name: web, namespace: $NAMESPACE}
reportingController: example.com/any
reportingInstance: one
action: Start
reason: Started
type: Normal
note: It has started.
series: {count: 2, lastObservedTime: "2020-01-02T00:00:00.000000Z"}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
spec:
  signerName: example.com/any
  usages: [digital signature]
  expirationSeconds: 600
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHUk1FVUNBUUF3RWpFUU1BNEdBMVVFQXd3SFpYaGhiWEJzWlRBcU1BVUdBeXRsY0FNaEFML0tiQ2dTQ29qWgpCTDFDQVJqM3cvNS96bmN1eThKeGUzZElzVXNtMUNJQW9BQXdCUVlESzJWd0EwRUE1eFFEODQ4NE9xOVZpTXhICkZka3pLbHhPTEdxbnFNTEk1L2ZZcEZiM1drYnRZc3hUUjlTeGNTVGJWdHoxTUJPUHZNL0FoWjkrbU9sazVzMnAKNVpYMkRnPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
status: {conditions: [{type: Checked, status: "True"}]}
---
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: "example.com:any:one"}
spec:
  signerName: example.com/any
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBOjCB7aADAgECAhQlgPYHnCLKCt+e7oNfteloM8EyRTAFBgMrZXAwEjEQMA4G
    A1UEAwwHZXhhbXBsZTAgFw0yNjEyMjYxNDQxMzlaGA8yMTI2MTIwMjE0NDEzOVow
    EjEQMA4GA1UEAwwHZXhhbXBsZTAqMAUGAytlcAMhAOtenFbTLZ1mcVxNEKrkwSGi
    WJpQg6CijjPB0lTIhAWho1MwUTAdBgNVHQ4EFgQUMvqdTrbMiJGG3zaiJ4yA0jsV
    uncwHwYDVR0jBBgwFoAUMvqdTrbMiJGG3zaiJ4yA0jsVuncwDwYDVR0TAQH/BAUw
    AwEB/zAFBgMrZXADQQAEvYaeWjbO4/BVedXGoAtwf0udtEdB1V8rXiWigr01I8hZ
    FFpMpcaoLSN/IX3SBpFmsvXDYvlwSnov3ce+1E8P
    -----END CERTIFICATE-----
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
spec:
  controller: example.com/any
  parameters: {apiGroup: example.com, kind: Settings, name: one, scope: Namespace, namespace: other}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
spec:
  ingressClassName: any
  defaultBackend: {resource: {apiGroup: example.com, kind: Bucket, name: one}}
  tls: [{hosts: [example.com], secretName: web}]
  rules:
  - host: example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
status: {loadBalancer: {ingress: [{ip: 192.0.2.1, hostname: example.com}]}}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 192.0.2.9}
spec: {parentRef: {group: example.com, resource: gateways, namespace: other, name: one}}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
spec: {cidrs: [198.51.100.0/24]}
status: {conditions: [{type: Ready, status: "False", reason: Any, message: "", lastTransitionTime: "2020-01-01T00:00:00Z"}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
rules: [{nonResourceURLs: [/any], verbs: [get]}]
aggregationRule: {clusterRoleSelectors: [{matchLabels: {any: label}}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: any}
subjects: [{kind: User, name: ann}, {kind: ServiceAccount, name: web}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
roleRef: {kind: ClusterRole, name: any}
subjects: [{kind: Group, name: staff}, {kind: ServiceAccount, name: web, namespace: other}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
spec:
  attachRequired: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Ephemeral]
  nodeAllocatableUpdatePeriodSeconds: 10
  tokenRequests: [{audience: vault, expirationSeconds: 600}]
---
apiVersion: storage.k8s.io/v1
kind: CSINode
spec: {drivers: [{name: csi.example.com, nodeID: one, topologyKeys: [zone], allocatable: {count: 3}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
storageClassName: fast
capacity: 1Gi
nodeTopology: {matchLabels: {zone: a}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
provisioner: csi.example.com
parameters: {type: ssd}
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a]}]}]
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
spec: {attacher: csi.example.com, nodeName: one, source: {persistentVolumeName: data}}
status: {attached: true, attachError: {message: any, errorCode: 3}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
driverName: csi.example.com
parameters: {iops: "100"}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
value: 10
preemptionPolicy: Never
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
handler: kata
overhead: {podFixed: {cpu: 100m}}
scheduling: {nodeSelector: {kata: "yes"}, tolerations: [{key: kata, operator: Exists}]}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
spec: {strategy: OldestEmulationVersion, preferredHolder: two, renewTime: "2020-01-01T00:00:00.000000Z"}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
addressType: IPv4
ports: [{name: http, port: 80}]
endpoints:
- addresses: [10.1.0.1]
  conditions: {ready: true}
  nodeName: one
  deprecatedTopology: {rack: a}
  hints: {forZones: [{name: a}], forNodes: [{name: one}]}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
spec: {selectors: [{cel: {expression: "true"}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
spec: {spec: {devices: {requests: [{name: gpu, firstAvailable: [{name: big, deviceClassName: gpu}]}]}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
spec: {driver: gpu.example.com, nodeName: one, pool: {name: one, generation: 1, resourceSliceCount: 1}, devices: [{name: a}]}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
spec: {priorityLevelConfiguration: {name: catch-all}, distinguisherMethod: {type: ByUser}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {queues: 16}}}}

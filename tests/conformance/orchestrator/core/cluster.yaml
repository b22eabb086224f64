apiVersion: v1
kind: Namespace
metadata: {name: team, labels: {a: b}}
then:
- {metadata: {labels: {kubernetes.io/metadata.name: other, c: d}}}
- {spec: {finalizers: [example.com/more]}}
- {status: {phase: Terminating}}
- {subresource: status, status: {phase: Terminating}}
- {subresource: status, metadata: {annotations: {e: f}}, status: {phase: Active}}
---
apiVersion: v1
kind: Namespace
metadata: {name: Team.one}
spec: {finalizers: [other]}
---
apiVersion: v1
kind: Node
metadata: {name: one, labels: {kubernetes.io/hostname: one}}
then:
- {spec: {unschedulable: true, podCIDR: 10.1.0.0/24, providerID: cloud://1}}
- {spec: {podCIDR: 10.2.0.0/24, podCIDRs: [10.2.0.0/24]}}
- {spec: {podCIDR: 10.2.0.0/24}}
- {spec: {podCIDRs: [10.2.0.0/24]}}
- {spec: {taints: [{key: a, effect: NoSchedule}, {key: a, effect: NoSchedule}, {key: b, value: "x y", effect: Odd}, {key: c}]}}
- {subresource: status, status: {capacity: {cpu: 2, memory: 4Gi, pods: 110}, addresses: [{type: InternalIP, address: 10.0.0.1}], conditions: [{type: Ready, status: "True"}]}}
- {subresource: status, status: {capacity: {cpu: -2, pods: 1500m}}}
- {metadata: {labels: {role: db}}}
---
apiVersion: v1
kind: Node
metadata: {name: two}
spec: {taints: [{key: dedicated, value: db, effect: NoExecute}]}
status: {capacity: {cpu: 0.5, memory: 1024Mi}, nodeInfo: {kubeletVersion: v1.37.3}}
---
apiVersion: v1
kind: Event
metadata: {name: started.1}
involvedObject: {kind: Pod, namespace: compared, name: a, fieldPath: "spec.containers{main}"}
reason: Started
message: Started container main
source: {component: kubelet, host: one}
firstTimestamp: "2026-01-02T03:04:05Z"
lastTimestamp: "2026-01-02T03:04:05Z"
count: 1
type: Normal
then:
- {count: 2}
---
apiVersion: v1
kind: Event
metadata: {name: other-namespace}
involvedObject: {kind: Pod, namespace: other, name: a}
---
apiVersion: v1
kind: Event
metadata: {name: new-form}
reportingComponent: example.com/a
involvedObject: {kind: Pod, namespace: compared, name: a}
eventTime: "2026-01-02T03:04:05.123456Z"
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: team}
spec: {hard: {pods: 10, requests.cpu: "4", limits.memory: 8Gi, count/deployments.apps: 5, requests.example.com/gpu: 1, persistentvolumeclaims: 3}}
then:
- {spec: {hard: {pods: 20}}}
- {spec: {scopes: [NotBestEffort]}}
- {subresource: status, status: {hard: {pods: 20}, used: {pods: 3}}}
- {subresource: status, status: {used: {pods: 1500m, gpu: 1}}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: wrong}
spec:
  hard: {pods: 1500m, gpu: 1, cpu: -1, secrets: 1}
  scopes: [BestEffort, NotBestEffort, Odd]
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In}]}
---
apiVersion: v1
kind: LimitRange
metadata: {name: team}
spec:
  limits:
  - {type: Container, max: {cpu: "2", memory: 1Gi}, min: {cpu: 100m, memory: 4Mi}, default: {cpu: 500m}}
  - {type: Pod, max: {cpu: "4"}}
  - {type: PersistentVolumeClaim, max: {storage: 10Gi}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: wrong}
spec:
  limits:
  - {type: Container, max: {cpu: "1"}, min: {cpu: "2"}, maxLimitRequestRatio: {memory: 500m}}
  - {type: Pod, default: {cpu: "4"}}
  - {type: Pod}
  - {type: Odd}
  - {type: PersistentVolumeClaim}

# The defaults of the pod-level `spec.resources`.
apiVersion: v1
kind: Pod
metadata: {name: request-of-containers}
spec:
  resources: {limits: {cpu: "2"}}
  containers: [{name: a, image: a, resources: {requests: {cpu: 100m}}}]
then: [{metadata: {labels: {a: b}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: request-of-limit}
spec:
  resources: {limits: {cpu: "2", memory: 1Gi}}
  containers: [{name: a, image: a}]
---
apiVersion: v1
kind: Pod
metadata: {name: own-request}
spec:
  resources: {limits: {cpu: "2", memory: 1Gi}, requests: {cpu: 500m}}
  containers: [{name: a, image: a, resources: {requests: {cpu: 100m}, limits: {memory: 64Mi}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: sidecars}
spec:
  resources: {limits: {cpu: "2"}}
  initContainers:
  - {name: sidecar, image: a, restartPolicy: Always, resources: {requests: {cpu: 100m, memory: 1Mi}}}
  - {name: init, image: a, resources: {requests: {cpu: 700m}}}
  containers:
  - {name: a, image: a, resources: {requests: {cpu: 200m, memory: 3Mi, ephemeral-storage: 1Gi}}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: template}
template:
  spec:
    resources: {limits: {cpu: "2"}}
    containers: [{name: a, image: a, resources: {requests: {cpu: 100m}}}]

# Kubernetes' sample device plugin and its test driver for DRA, on one node.
apiVersion: v1
kind: Pod
metadata: {name: plugin, namespace: kube-system, labels: {app: drivers}}
spec:
  nodeName: node-1
  containers:
    - name: main
      image: registry.k8s.io/e2e-test-images/sample-device-plugin:1.8.0
      env: [{name: CDI_ENABLED, value: "1"}]
      volumeMounts:
        - {name: sockets, mountPath: /var/lib/kubelet/device-plugins}
        - {name: cdi, mountPath: /var/run/cdi}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - {name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins, type: Directory}}
    - {name: cdi, hostPath: {path: /var/run/cdi, type: DirectoryOrCreate}}
    - {name: tmp, hostPath: {path: /tmp}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: driver, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: driver}
rules:
  - {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: ["*"]}
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get]}
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: driver}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: driver}
subjects: [{kind: ServiceAccount, name: driver, namespace: kube-system}]
---
apiVersion: v1
kind: Pod
metadata: {name: driver, namespace: kube-system, labels: {app: drivers}}
spec:
  nodeName: node-1
  serviceAccountName: driver
  containers:
    - name: main
      image: localhost.example/test-driver:1
      args: [kubelet-plugin, --drivername=dra.example.com, --node-name=node-1, --num-devices=1, --cdi-dir=/cdi]
      volumeMounts:
        - {name: registry, mountPath: /var/lib/kubelet/plugins_registry}
        - {name: plugins, mountPath: /var/lib/kubelet/plugins/dra.example.com}
        - {name: cdi, mountPath: /cdi}
  volumes:
    - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry}}
    - {name: plugins, hostPath: {path: /var/lib/kubelet/plugins/dra.example.com, type: DirectoryOrCreate}}
    - {name: cdi, hostPath: {path: /var/run/cdi, type: DirectoryOrCreate}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: example}
spec:
  selectors: [{cel: {expression: device.driver == "dra.example.com"}}]
  config: [{opaque: {driver: dra.example.com, parameters: {model: example}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: one}
spec:
  spec:
    devices:
      requests: [{name: card, exactly: {deviceClassName: example}}]

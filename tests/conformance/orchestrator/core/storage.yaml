apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 1024Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /data}}
then:
- {spec: {persistentVolumeReclaimPolicy: Delete, storageClassName: fast}}
- {spec: {hostPath: {path: /other}}}
- {spec: {volumeMode: Block}}
- {subresource: status, status: {phase: Available}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: local}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /data}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [one]}]}]}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: wrong}
spec: {capacity: {storage: 0}, accessModes: [Odd, ReadWriteOncePod, ReadOnlyMany], persistentVolumeReclaimPolicy: Odd, volumeMode: Odd, storageClassName: A_B, local: {path: ""}, nfs: {server: a, path: /b}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: nothing}
spec: {}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: only-local}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], local: {path: /a}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
then:
- {spec: {resources: {requests: {storage: 2Gi}}}}
- {spec: {volumeName: disk, storageClassName: fast}}
- {spec: {volumeName: other}}
- {subresource: status, status: {phase: Bound, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce]}}
- {spec: {accessModes: [ReadWriteMany]}}
- {spec: {volumeMode: Block}}
- {spec: {resources: {requests: {storage: 512Mi}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: copy}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", dataSource: {kind: PersistentVolumeClaim, name: data}, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: wrong}
spec: {accessModes: [Odd], storageClassName: A_B, volumeMode: Odd, dataSource: {kind: Pod, name: ""}, resources: {requests: {storage: -1}}, selector: {matchExpressions: [{key: a, operator: Odd}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: nothing}
spec: {}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: example.com/disks
parameters: {type: ssd}
then:
- {allowVolumeExpansion: true}
- {volumeBindingMode: WaitForFirstConsumer}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: odd}
reclaimPolicy: Recycle
volumeBindingMode: Late
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: disks.example.com}
spec: {}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: odd.example.com}
spec: {fsGroupPolicy: Odd, volumeLifecycleModes: [Short]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: upgraded}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  csi: {driver: disks.example.com, volumeHandle: one}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: failure-domain.beta.kubernetes.io/zone, operator: In, values: [a]}]}]}}
then:
- {spec: {csi: {controllerExpandSecretRef: {name: a, namespace: a}}}}
- {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [b]}]}]}}}}
- {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: topology.kubernetes.io/zone, operator: In, values: [a]}]}]}}}}
- {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: failure-domain.beta.kubernetes.io/zone, operator: In, values: [a]}]}]}}}}
- {spec: {csi: {controllerExpandSecretRef: {name: b}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: annotated, annotations: {volume.beta.kubernetes.io/storage-class: fast}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
then:
- {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: slow}}}
- {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: null}}}
- {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: null}}, spec: {storageClassName: fast}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: modified}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeAttributesClassName: gold}
then:
- {subresource: status, status: {phase: Bound, currentVolumeAttributesClassName: gold}}
- {spec: {volumeAttributesClassName: null}}
- {spec: {volumeAttributesClassName: ""}}
- {spec: {volumeAttributesClassName: Silver}}
- {spec: {volumeAttributesClassName: silver}}

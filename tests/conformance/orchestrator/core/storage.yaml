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

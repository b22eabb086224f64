# Each document is created on a real kube-apiserver and on DeCube. `then` has merge patches.
apiVersion: v1
kind: Pod
metadata: {name: smallest}
spec: {containers: [{name: main, image: nginx}]}
---
apiVersion: v1
kind: Pod
metadata: {name: complete, labels: {app: web, version: one}, annotations: {example.com/note: "1"}}
spec:
  serviceAccountName: default
  restartPolicy: OnFailure
  nodeSelector: {disk: ssd}
  priorityClassName: system-node-critical
  securityContext: {runAsUser: 1000, fsGroup: 2000, supplementalGroups: [3], sysctls: [{name: net.core.somaxconn, value: "1024"}], seccompProfile: {type: RuntimeDefault}}
  tolerations: [{key: dedicated, operator: Equal, value: web, effect: NoSchedule}, {operator: Exists, effect: NoExecute, tolerationSeconds: 60}]
  hostAliases: [{ip: 10.0.0.1, hostnames: [db.example]}]
  dnsConfig: {nameservers: [10.0.0.2], searches: [svc.example], options: [{name: ndots, value: "2"}]}
  imagePullSecrets: [{name: registry}]
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}, matchLabelKeys: [version]}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: arch, operator: In, values: [amd64]}]}]}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 5, preference: {matchFields: [{key: metadata.name, operator: In, values: [a]}]}}]
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]
  initContainers:
  - {name: prepare, image: "busybox:1.36", command: [sh, -c, "true"]}
  - {name: proxy, image: "proxy:2", restartPolicy: Always, startupProbe: {exec: {command: ["true"]}}}
  containers:
  - name: main
    image: registry.example:5000/team/web@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
    ports: [{name: http, containerPort: 80}, {containerPort: 53, protocol: UDP}]
    env:
    - {name: PLAIN, value: x}
    - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
    - {name: KEY, valueFrom: {secretKeyRef: {name: s, key: k}}}
    - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
    envFrom: [{prefix: A_, configMapRef: {name: settings}}]
    resources: {limits: {cpu: "0.5", memory: 1024Mi, example.com/gpu: 1}, requests: {cpu: 100m}}
    livenessProbe: {httpGet: {port: http, path: /live}, initialDelaySeconds: 3}
    readinessProbe: {tcpSocket: {port: 80}}
    startupProbe: {grpc: {port: 80}}
    lifecycle: {preStop: {exec: {command: [sleep, "5"]}}, postStart: {httpGet: {port: 80}}}
    securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: data, mountPath: /data, subPath: a/b}, {name: config, mountPath: /config, readOnly: true}]
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: config, configMap: {name: settings, items: [{key: a, path: b/c}]}}
  - {name: secret, secret: {secretName: s, optional: true}}
  - {name: empty}
  - {name: memory, emptyDir: {medium: Memory, sizeLimit: 64Mi}}
  - {name: host, hostPath: {path: /var/log}}
  - {name: facts, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}, {path: cpu, resourceFieldRef: {containerName: main, resource: limits.cpu}}]}}
  - {name: all, projected: {sources: [{secret: {name: s}}, {serviceAccountToken: {path: token, audience: vault}}]}}
  - {name: share, nfs: {server: nfs.example, path: /export}}
  - {name: scratch, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
  - {name: driver, csi: {driver: csi.example.com}}
---
apiVersion: v1
kind: Pod
metadata: {generateName: generated-}
spec: {automountServiceAccountToken: false, containers: [{name: main, image: "nginx:latest", resources: {limits: {cpu: 1, memory: 1Gi}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: host-network}
spec: {hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet, terminationGracePeriodSeconds: 0, containers: [{name: main, image: "nginx:1.27", ports: [{containerPort: 8080}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: gated}
spec: {schedulingGates: [{name: example.com/wait}], containers: [{name: main, image: nginx}]}
then:
- {spec: {nodeSelector: {disk: ssd}}}
- {spec: {schedulingGates: null}}
- {spec: {schedulingGates: [{name: example.com/other}]}}
- {spec: {nodeSelector: null}}
---
apiVersion: v1
kind: Pod
metadata: {name: changed}
spec: {activeDeadlineSeconds: 100, containers: [{name: main, image: nginx}]}
then:
- {metadata: {labels: {a: b}}}
- {spec: {activeDeadlineSeconds: 50}}
- {spec: {activeDeadlineSeconds: 200}}
- {spec: {activeDeadlineSeconds: null}}
- {spec: {restartPolicy: Never}}
- {spec: {containers: []}}
- {spec: {tolerations: []}}
- {spec: {nodeName: a}}
- {spec: {priority: 5}}
- {subresource: status, metadata: {labels: {c: d}}, status: {phase: Running, podIP: 10.1.0.1, hostIP: 10.0.0.1, conditions: [{type: Ready, status: "True"}]}}
- {subresource: status, status: {qosClass: Guaranteed}}
- {subresource: status, status: {podIP: nowhere}}
- {metadata: {annotations: {"-": x}}}
---
apiVersion: v1
kind: Pod
metadata: {name: no-containers}
spec: {}
---
apiVersion: v1
kind: Pod
metadata: {name: No_Name}
spec: {containers: [{image: nginx}]}
---
apiVersion: v1
kind: Pod
metadata: {name: no-image}
spec: {containers: [{name: main}, {name: main, image: nginx}, {name: Main, image: " nginx"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: wrong-fields}
spec:
  restartPolicy: Sometimes
  dnsPolicy: Mine
  nodeName: Node_1
  hostname: a.b
  subdomain: A
  priorityClassName: system-cluster-critical
  nodeSelector: {"a b": "c d"}
  activeDeadlineSeconds: 0
  securityContext: {runAsUser: -1, fsGroupChangePolicy: Never, seccompProfile: {type: Localhost}}
  tolerations: [{key: a, operator: Exists, value: b}, {value: c}, {key: a, operator: In}, {key: b, effect: Never}, {key: c, effect: NoSchedule, tolerationSeconds: 5}]
  hostAliases: [{ip: nowhere, hostnames: [A_B]}]
  dnsConfig: {nameservers: [a], searches: [A], options: [{value: x}]}
  schedulingGates: [{name: "a b"}]
  readinessGates: [{conditionType: "a b"}]
  containers: [{name: main, image: nginx}]
---
apiVersion: v1
kind: Pod
metadata: {name: wrong-containers}
spec:
  containers:
  - name: main
    image: nginx
    imagePullPolicy: Maybe
    terminationMessagePolicy: Log
    ports: [{name: HTTP, containerPort: 80}, {name: a, containerPort: 0}, {name: a-long-port-name, containerPort: 70000, protocol: tcp}, {name: b, containerPort: 1, hostPort: 5}, {name: b, containerPort: 1, hostPort: 5}]
    env: [{name: ""}, {name: "A=B"}, {name: A, valueFrom: {}}, {name: B, value: x, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: C, valueFrom: {fieldRef: {fieldPath: spec.tolerations}}}, {name: D, valueFrom: {fieldRef: {fieldPath: metadata.labels}}}, {name: E, valueFrom: {secretKeyRef: {name: S, key: ""}}}, {name: F, valueFrom: {resourceFieldRef: {resource: limits.gpu}}}, {name: G, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 5m}}}]
    envFrom: [{}, {configMapRef: {}}]
    resources: {limits: {cpu: 1, memory: -1, gpu: 1}, requests: {cpu: 2, example.com/gpu: 1, hugepages-2Mi: 1Mi}}
    livenessProbe: {httpGet: {port: 0, scheme: FTP}, successThreshold: 2}
    readinessProbe: {terminationGracePeriodSeconds: 5}
    startupProbe: {exec: {}, tcpSocket: {port: "no-such-port-name"}, periodSeconds: -1}
    lifecycle: {preStop: {sleep: {seconds: 100}}, postStart: {}}
    securityContext: {privileged: true, allowPrivilegeEscalation: false, runAsUser: -5, procMount: Odd}
    volumeMounts: [{name: none, mountPath: /a}, {name: data, mountPath: /b, subPath: ../c}, {name: data, mountPath: /b, mountPropagation: Odd}, {name: data, mountPath: ""}]
    volumeDevices: [{name: data, devicePath: /dev/a}]
  initContainers: [{name: first, image: nginx, livenessProbe: {exec: {command: [a]}}, lifecycle: {}}, {name: main, image: nginx}]
  volumes: [{name: data, emptyDir: {}}]
---
apiVersion: v1
kind: Pod
metadata: {name: wrong-volumes}
spec:
  containers: [{name: main, image: nginx, volumeMounts: [{name: two, mountPath: /a}]}]
  volumes:
  - {name: two, emptyDir: {}, hostPath: {path: /a}}
  - {name: Upper}
  - {name: same}
  - {name: same}
  - {name: secret, secret: {items: [{key: "", path: ../a}], defaultMode: 1000}}
  - {name: config, configMap: {}}
  - {name: claim, persistentVolumeClaim: {claimName: ""}}
  - {name: host, hostPath: {path: /a/../b, type: Odd}}
  - {name: nfs, nfs: {server: "", path: a}}
  - {name: facts, downwardAPI: {items: [{path: a}, {path: /b, fieldRef: {fieldPath: status.podIP}}]}}
  - {name: token, projected: {sources: [{serviceAccountToken: {path: "", expirationSeconds: 5}}, {secret: {name: a}, configMap: {name: b}}]}}
  - {name: csi, csi: {driver: A_B}}
  - {name: claims, ephemeral: {volumeClaimTemplate: {spec: {}}}}
  - {name: disk, awsElasticBlockStore: {volumeID: ""}}
---
apiVersion: v1
kind: Pod
metadata: {name: wrong-affinity}
spec:
  containers: [{name: main, image: nginx}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In}, {key: b, operator: Exists, values: [c]}, {key: e, operator: Odd}, {key: d, operator: Gt}], matchFields: [{key: a, operator: Exists}]}]}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 0, preference: {}}]
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: b, labelSelector: {matchExpressions: [{key: a, operator: Gt, values: ["1"]}]}}, {topologyKey: a, matchLabelKeys: [b]}]
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 101, podAffinityTerm: {topologyKey: a, namespaces: [A]}}]
  topologySpreadConstraints: [{maxSkew: 0, topologyKey: "", whenUnsatisfiable: Never}, {maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway, minDomains: 0}, {maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway, nodeTaintsPolicy: Odd}]
---
# Found by random changes.
apiVersion: v1
kind: Pod
metadata: {name: wrong-everywhere, labels: {a: "x y"}}
spec:
  hostUsers: false
  hostIPC: true
  overhead: {gpu: 1}
  resources: {requests: {pods: 1}}
  os: {name: ""}
  containers: []
  ephemeralContainers: [{name: debug, image: busybox, lifecycle: {}, volumeMounts: [{name: a, mountPath: /a, subPath: b}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: wrong-devices}
spec:
  hostUsers: false
  containers: [{name: main, image: nginx, startupProbe: {}, resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}, {resourceName: cpu, restartPolicy: NotRequired}], volumeDevices: [{name: disk, devicePath: ../a}]}]
  volumes: [{name: disk, persistentVolumeClaim: {claimName: a}, downwardAPI: {}}]
---
apiVersion: v1
kind: Pod
metadata: {name: optional-sources}
spec:
  containers: [{name: main, image: nginx, envFrom: [{configMapRef: {name: web-, optional: true}}, {secretRef: {name: web-, optional: true}}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: own-claim}
spec:
  containers: [{name: main, image: nginx}]
  volumes:
  - {name: again, persistentVolumeClaim: {claimName: own-claim-data}}
  - {name: data, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: contradiction}
spec:
  containers: [{name: main, image: nginx}]
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, labelSelector: {}, matchLabelKeys: [b], mismatchLabelKeys: [b]}]

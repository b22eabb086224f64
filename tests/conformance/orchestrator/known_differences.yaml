# What `test_parity.py` and `tools/addons` tolerate: reasons, each with regular expressions for the lines
# `KIND: request: difference` that the test reports. `docs/reference/kubernetes-differences.md` lists
# these for users.
DeCube follows a newer release than the real server:
- '^discovery: .*: \.body\.(mutatingadmissionpolic|clustertrustbundles|podcertificate|devicetaint|csinodes/status)'
- '^ResourceClaimTemplate: .*\.exactly\.capacity: real "ABSENT"'
- '^HorizontalPodAutoscaler: .*(metadata\.generation|causes\.spec\.maxReplicas)'
- '^(ServiceAccount|CSIStorageCapacity): (list Table|table at the end)'
- '^CSIDriver: .*(preventPodSchedulingIfMissing|serviceAccountTokenInSecrets)'
- '^CSINode: .*\.status: real "ABSENT", ours \{\}'
- '^ServiceCIDR: .*status'
- '^RuntimeClass: (create|update) .*\.causes\.(handler|scheduling\.tolerations)'
- '^StorageClass: (update |apply: \.body\.details\.causes)\.(parameters|provisioner|reclaimPolicy)'
- '^StatefulSet: update .*\.causes\.spec( Forbidden|\..*field is immutable)'
- '^(Cluster)?RoleBinding: .*cannot change roleRef'
- '^Node: update .*\.causes\.spec\.providerID'
- '^Event: .*\.causes\.reporting(Component|Controller)'
- '^PodDisruptionBudget: status .*\.causes\.status\.conditions\[0\]\.(status|type) '
- '^PriorityLevelConfiguration: .*\.causes\.spec\.\S*type (NotSupported|Required)'
- '^PodTemplate: .*RestartAllContainers'
- '^reviews: .*(exactly one of nonResourceAttributes|in combination with resourceAttributes)'
- '^CustomResourceDefinition: apply: \.warning: real \[\], ours .*unrecognized format \W+cidr'  # on a list
- '^warnings: (ResourceQuota|ValidatingWebhookConfiguration) \d+: \.warning: real \[\]'
- '^warnings: Service \d+: \.warning: .*ours .*(PreferClose|externalIPs is deprecated)'
Some limits and messages of these kinds differ, and 1.34 drops their newer fields:
- '^(DeviceClass|Resource(Claim|ClaimTemplate|Slice)): (create|update) \.'
Errors have the same code, but say more, or leave out the internals of Go and etcd:
- ': create with a version: \.(body\.reason|warning)'
- ': (JSON patch that fails|patch of another type|patch, Strict|update with \{.uid.*): \.(body\.(message|details)|warning)'
- '\.body\.message: .*(parsing time|illegal base64 data)'
- 'compilation failed: '
- '^(Job|ReplicaSet|ResourceSlice): list, wrong field: \.body\.message'
- '^(Namespace|CustomResourceDefinition|Event): delete with \{.preconditions.*\.body\.(message|details)'
- '^Namespace: delete collection: \.body\.details'
- '^reviews: .*\.body\.(message|details\.kind)'
- '^Event: .*\.body\.(message: real "Event \\"|details\.group)'
DeCube connects to the pods of a webhook, and the real server to the cluster IP of its Service:
- 'conversion webhook .*network is unreachable", ours "conversion webhook .*no endpoints available'
Both reject the object, but name other causes:
- '^(APIService|CustomResourceDefinition|IPAddress|Job|ValidatingAdmissionPolicy|ClusterTrustBundle): create with \{.name.: .*\.causes\.'
- '^(CustomResourceDefinition|APIService|ServiceCIDR|ControllerRevision): (create|update) \..*\.causes\.'
- '^(DaemonSet|StatefulSet): .*\.causes\.spec\.selector '
- '^Job: (create|update) .*\.causes\.spec\.'
- '^(PersistentVolume|CSINode|VolumeAttachment): .*\.causes\.spec\.\S*(driver|name|attacher) Invalid'
- '^(Mutating|Validating)WebhookConfiguration: .*\.causes\.webhooks\[0\]\.(clientConfig|admissionReviewVersions\[0\])'
- '^ValidatingAdmissionPolicy: .*\.causes\.spec\.(failurePolicy|auditAnnotations\[0\]\.key)'
- '^PodTemplate: .*\.causes\.\S+\.(divisor|localhostProfile) Invalid'
- '^NetworkPolicy: .*greater than or equal to `port`'
- '^CertificateSigningRequest: .*\.causes\.spec\.request'
- '^ClusterRole: .*invalid label selector'
- '^IngressClass: update \.spec removed: .*\.causes\.'
- '^PriorityClass: update \.preemptionPolicy.*\.causes\.'
- '^ReplicationController: status .*\.causes\.status\.fullyLabeledReplicas'
- '^Namespace: finalize .*\.causes\.spec\.finalizers'
- '^Widget: scale to -1: \.body\.(details|message)'
An apply drops a null that the schema of a custom resource does not allow, as a create does:
- ': apply: .*must be of type \w+: \\?"null'
- ': apply: \.body\.details\.causes\.\S+ Required: real "ABSENT"'
Only Kubernetes rejects these:
- '^HorizontalPodAutoscaler: create \.spec\.behavior\.scaleDown\.policies = \[\]'
- '^CSINode: update \.spec\.drivers\[0\]\.(nodeID|topologyKeys)'
- '^ClusterTrustBundle: update \.spec\.trustBundle = .1-----BEGIN'
- '^StorageClass: create \.allowedTopologies\[0\]( = \{\}|\.matchLabelExpressions (removed|= \[\]))'
- '^ValidatingAdmissionPolicy: (status \.status\.typeChecking|(create|update) \.spec\.paramKind)'
- '^VolumeAttachment: status \.status\.attachError\.errorCode = -1'
Only DeCube rejects these:
- '^LimitRange: create with \{.name.: ..\}'
- '^PodTemplate: create \S+localhostProfile = ..:'
Kubernetes fails with 500:
- '^Pod: bind to nothing'
- ': (apply|dry run): \.body\.reason: real "ABSENT", ours "InternalError"'
- ': apply: \.body\.message: real "failed to create typed patch object.*errors:'
- '(?s): apply: real 500 failed to (create typed patch|convert new) object.*, ours (400|422) '
Managed fields differ in who owns defaults and empty values, and in times:
- '^(CertificateSigningRequest|DaemonSet|ServiceCIDR|HorizontalPodAutoscaler): .*(managedFields|before-first-apply)'
- '^(reviews: |ServiceAccount: token).*(managedFields|creationTimestamp)'
- '\.managedFields\[\d\]\.time: real "ABSENT"'
- '^(Namespace|Node|warnings): .*managedFields'
- '^ClusterRole: dry run: .*managedFields.*\.f:rules: real \{\}'
- '^Job: (dry run|generate): .*managedFields.*\.f:metadata'
- '^(ResourceClaim|CustomResourceDefinition): update the labels by status: .*managedFields'
- '^\w+: create \S+ (= (\[\]|\{\}|..)|removed): .*managedFields'
- '^Pod: status \.status( |\.observedGeneration ).*managedFields'
- '^Widget: .*managedFields'
Kubernetes sends one more MODIFIED event, for a first update without changes:
- '^(Job|PersistentVolumeClaim): watch: '
The comparison runs no controllers, so a FlowSchema has no condition:
- '^FlowSchema: .*cells\[5\]: real "False", ours "\?"'
Tables differ in details that kubectl does not show, or show no Go struct:
- ': scale as a table: \.body\.columnDefinitions'
- '^IPAddress: .*\.cells: '
- '^MutatingAdmissionPolicyBinding: .*&LabelSelector'
The generation of a DaemonSet's template is an ordinary annotation, also in tables and in writes of the status:
- '^DaemonSet: .*deprecated\.daemonset\.template\.generation'
The response to a write through autoscaling/v1 has no default target:
- '^HorizontalPodAutoscaler: .*targetCPUUtilizationPercentage: real 80'
In autoscaling/v1 the annotation with the current metrics only shows the stored status, and does not override a write:
- '^HorizontalPodAutoscaler: .*\.annotations.*autoscaling\.alpha\.kubernetes\.io/current-metrics'
- '^HorizontalPodAutoscaler: status \.status.*\.currentCPUUtilizationPercentage: real 70'
Namespaces, Events and CRDs are deleted like other kinds:
- '^(Namespace|CustomResourceDefinition): .*deletionGracePeriodSeconds: real "ABSENT", ours 0'
- '^(Namespace|CustomResourceDefinition|Event): delete with .*(Foreground|foregroundDeletion)'
- '^CustomResourceDefinition: delete.*metadata\.generation'
A VolumeAttributesClass has no finalizer that protects it while it is in use:
- '^VolumeAttributesClass: (.*vac-protection|delete|remove finalizers|watch)'

# What `test_parity.py` tolerates: reasons, each with regular expressions for the lines
# `KIND: request: difference` that the test reports. `docs/limits.md` lists these for users.
DeCube follows a newer release than the real server:
- '^HorizontalPodAutoscaler: .*metadata\.generation'
- '^ServiceAccount: (list Table|table at the end)'
- '^CSIDriver: .*(preventPodSchedulingIfMissing|serviceAccountTokenInSecrets)'
- '^CSINode: .*\.status: real "ABSENT", ours \{\}'
- '^CSIStorageCapacity: (list Table|table at the end)'
- '^ServiceCIDR: .*status'
- "^RuntimeClass: create \\.handler (removed|= '')"
- '^StorageClass: update \.(parameters|provisioner|reclaimPolicy)'
- '^reviews: .*(exactly one of nonResourceAttributes|in combination with resourceAttributes)'
- '^warnings: (ResourceQuota|ValidatingWebhookConfiguration) \d+: \.warning: real \[\]'
These kinds have no effect, and are only validated against their schema:
- '^(DeviceClass|Resource(Claim|ClaimTemplate|Slice)|FlowSchema|PriorityLevelConfiguration): (create|update) \.'
Errors have the same code, but say more, or leave out the internals of Go and etcd:
- ': create with a version: \.(body\.reason|warning)'
- ": (JSON patch that fails|patch of another type|patch, Strict|update with \\{'uid'.*): \\.body\\.(message|details)"
- '^(Job|ResourceSlice): list, wrong field: \.body\.message'
- '^Namespace: (delete collection: \.body\.details|finalize .*spec\.finalizers)'
- '^Widget: scale to -1: '
- '^reviews: .*\.body\.(message|details\.kind)'
- '^Event: .*\.body\.(message: real "Event \\"|details\.group)'
- "^(APIService|CustomResourceDefinition|IPAddress|Job|ValidatingAdmissionPolicy|ClusterTrustBundle): create with \\{'name': .*\\.causes\\."
Kubernetes fails with 500:
- '^Pod: bind to nothing'
Kubernetes records managed fields differently for these kinds:
- '^(CertificateSigningRequest|DaemonSet|ServiceCIDR): .*(managedFields|before-first-apply)'
- '^(reviews: |ServiceAccount: token).*(managedFields|creationTimestamp)'
- '\.managedFields\[\d\]\.time: real "ABSENT"'
- "^Namespace: create with .*generateName.*managedFields"
The generation of a DaemonSet's template is an annotation in all representations:
- '^DaemonSet: .*deprecated\.daemonset\.template\.generation'
Namespaces, Events and CRDs are deleted like other kinds:
- '^(Namespace|CustomResourceDefinition): .*deletionGracePeriodSeconds: real "ABSENT", ours 0'
- '^(Namespace|CustomResourceDefinition|Event): delete with .*Foreground'
A VolumeAttributesClass has no finalizer that protects it while it is in use:
- '^VolumeAttributesClass: (.*vac-protection|delete|remove finalizers|watch)'
A LimitRange needs a name:
- "^LimitRange: create with \\{'name': ''\\}"

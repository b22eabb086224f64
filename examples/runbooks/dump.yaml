# Dumps a PostgreSQL database from its pod. The dump is the result file of the run.
{apiVersion: v1, kind: ServiceAccount, metadata: {name: dump}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: dump}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [get, create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dump}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: dump}
subjects: [{kind: ServiceAccount, name: dump}]
---
name: dump
service_account: dump
max_running: 1
timeout_seconds: 3600
env_vars:
  args:
    - {name: pod, required: true, choices_from: {kind: pods, selector: app=postgres}}
    - {name: database, required: true, pattern: '[A-Za-z0-9_][A-Za-z0-9_-]*'}
results: ['*.dump']
command:
  - sh
  - -ec
  - |
    decube exec "$pod" -- pg_dump --username postgres --format custom "$database" > partial
    # A failed run keeps its results too, so only a dump that can be read to its end becomes one.
    decube exec -i "$pod" -- pg_restore --file /dev/null < partial
    mv partial "$DECUBE_RESULTS/$database.dump"

apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "team:reader"}
rules: [{verbs: [get], apiGroups: [""], resources: [pods]}]
then:
- {rules: [{verbs: [get], resources: [pods]}, {apiGroups: [""]}]}
- {rules: [{verbs: [get], nonResourceURLs: [/metrics], resources: [pods]}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: collecting}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}
then:
- {aggregationRule: {clusterRoleSelectors: []}}
- {rules: [{verbs: [get], nonResourceURLs: [/metrics]}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: readers}
roleRef: {kind: Role, name: "team:reader"}
subjects: [{kind: User, name: ann}, {kind: ServiceAccount, name: robot}]
then:
- {subjects: [{kind: user, name: ann}, {kind: Group, name: "", apiGroup: other}]}
- {subjects: [{kind: ServiceAccount, name: Robot, apiGroup: rbac.authorization.k8s.io}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: readers}
roleRef: {kind: Role, name: "", apiGroup: other}
subjects: [{kind: ServiceAccount, name: robot}]

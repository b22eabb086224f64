# Restarts nodes one by one, from a machine that is none of them. It stops at the first failure.
{apiVersion: v1, kind: ServiceAccount, metadata: {name: restart-nodes, namespace: kube-system}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: restart-nodes}, rules: [
  {apiGroups: [""], resources: [nodes], verbs: [get, list, watch, patch]},
  {apiGroups: ["", apps], resources: [pods, daemonsets], verbs: [get, list]},
  {apiGroups: [""], resources: [pods/eviction], verbs: [create]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: restart-nodes},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: restart-nodes},
  subjects: [{kind: ServiceAccount, name: restart-nodes, namespace: kube-system}]}
---
name: restart-nodes
service_account: kube-system/restart-nodes
requires: {role: bastion}
max_running: 1
timeout_seconds: 1800
env_vars: {args: [{name: selector, required: true, description: 'Labels, such as pool=web'}]}
steps:
  - name: find
    outputs: [NODES]
    command: [sh, -ec, 'nodes=$(kubectl get nodes -l "$selector" --field-selector spec.unschedulable=false
      -o jsonpath="{.items[*].metadata.name}"); echo "NODES=${nodes:?none match}" >"$DECUBE_OUTPUTS"']
  - name: restart
    needs: [find]
    for_each: {step: find, value: NODES, separator: " ", name: node, parallel_max: 1, failures_max: 0}
    on_lost: fail
    command: [sh, -ec, 'boot() { kubectl get "node/$node" -o jsonpath="{.status.nodeInfo.bootID}"; }; old=$(boot);
      kubectl drain "$node" --ignore-daemonsets --delete-emptydir-data;
      ssh -o BatchMode=yes "$node" sudo systemd-run --on-active=2 systemctl reboot;
      until new=$(boot) && [ "$new" != "$old" ]; do sleep 5; done;
      kubectl wait "node/$node" --for condition=Ready --timeout 10m;
      kubectl uncordon "$node"']
  - name: none-cordoned
    when: always
    allow_failure: true  # A node may have been cordoned before this run.
    undoes: []
    command: [sh, -ec, 'nodes=$(kubectl get nodes -l "$selector" --field-selector spec.unschedulable=true -o name);
      if [ -n "$nodes" ]; then echo still cordoned: $nodes; exit 1; fi']

# Changes the image of a Deployment's first container after an approval, and rolls back if that fails.
{apiVersion: v1, kind: ServiceAccount, metadata: {name: release}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: release}
rules: [{apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: release}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: release}
subjects: [{kind: ServiceAccount, name: release}]
---
name: release
service_account: release
max_running: 1
timeout_seconds: 1800
env_vars: {args: [
  {name: app, required: true, choices_from: {kind: deployments}},
  {name: image, required: true, pattern: '[a-z0-9][A-Za-z0-9_./:@-]*'}]}
steps:
  - name: inspect
    outputs: [OLD]  # CONTAINER=IMAGE
    command: [sh, -ec, 'kubectl get "deploy/$app" >"$DECUBE_OUTPUTS"
      -o jsonpath="{range .spec.template.spec.containers[0]}OLD={.name}={.image}{end}"']
  - name: approve
    needs: [inspect]
    approval: {groups: [release-managers], message: 'Deploy ${image} to ${app}?'}
  - name: deploy
    needs: [approve]
    inputs: [{step: inspect, value: OLD}]
    command: [sh, -ec, 'kubectl set image "deploy/$app" "${OLD%%=*}=$image"; kubectl rollout status "deploy/$app"']
  - name: rollback
    needs: [deploy]
    when: failure
    inputs: [{step: inspect, value: OLD}]
    command: [sh, -ec, 'kubectl set image "deploy/$app" "$OLD"; kubectl wait "deploy/$app" --timeout=10m
      --for=condition=Progressing; kubectl rollout status "deploy/$app"']  # which would report the old failure

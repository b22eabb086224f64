# Kinds that extend the API. `tests/support/orchestrator/examples.py` describes these files.
# The rules match nothing that exists, so no webhook is called.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  timeoutSeconds: 5
  clientConfig: {service: {namespace: missing, name: hook, path: /check, port: 8443}}
  rules: [{apiGroups: [missing.example.com], apiVersions: [v1], operations: [CREATE], resources: [things], scope: Cluster}]
  matchConditions: [{name: never, expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
webhooks:
- name: change.example.com
  admissionReviewVersions: [v1]
  sideEffects: NoneOnDryRun
  reinvocationPolicy: IfNeeded
  matchPolicy: Exact
  clientConfig: {url: "https://hook.invalid/change"}
  objectSelector: {matchLabels: {any: label}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules: [{apiGroups: [missing.example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}]
  variables: [{name: one, expression: "1"}]
  validations: [{expression: "true", message: never, reason: Forbidden}]
  auditAnnotations: [{key: note, valueExpression: "'any'"}]
status: {observedGeneration: 1, typeChecking: {expressionWarnings: [{fieldRef: spec.validations, warning: any}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
spec:
  policyName: missing
  validationActions: [Warn]
  paramRef: {name: limits, namespace: other, parameterNotFoundAction: Allow}
  matchResources: {matchPolicy: Exact}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [missing.example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}]
  mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
spec: {policyName: missing, paramRef: {selector: {}, parameterNotFoundAction: Deny}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.local.example.com}
spec: {group: local.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 10}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: crates.parity.example.com}
spec:
  group: parity.example.com
  scope: Namespaced
  names: {plural: crates, kind: Crate, shortNames: [cr], categories: [all]}
  versions:
  - name: v1
    served: true
    storage: true
    deprecated: true
    deprecationWarning: use another one
    subresources: {status: {}, scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.replicas}]
    schema:
      openAPIV3Schema:
        type: object
        properties: {spec: {type: object, properties: {replicas: {type: integer, default: 1}}}}
---
apiVersion: parity.example.com/v1
kind: Widget
spec: {replicas: 2, ratio: 0.3, colour: red, name: one, tags: [a], ports: [{name: http, port: 80}]}
status: {replicas: 1}

# The kinds of k3s' Helm controller. A server runs its own controller while they have this label.
# The definition of HelmCharts is last: once it exists, the add-on is complete.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "decube:addon:charts"
  labels: {decube.io/addon: charts, rbac.authorization.k8s.io/aggregate-to-edit: "true"}
rules:
- apiGroups: [helm.cattle.io]
  resources: [helmchartconfigs, helmcharts]
  verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# As in k3s, a chart in kube-system that names no account may do everything.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: helm
  namespace: kube-system
  labels: {decube.io/addon: charts}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "decube:addon:charts"
  labels: {decube.io/addon: charts}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: helm, namespace: kube-system}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: helmchartconfigs.helm.cattle.io
  labels: {decube.io/addon: charts}
spec:
  group: helm.cattle.io
  scope: Namespaced
  names: {kind: HelmChartConfig, plural: helmchartconfigs, shortNames: [hcc]}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        description: Overrides the values of the HelmChart of the same name.
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              values:
                type: object
                description: Values, which override valuesContent.
                x-kubernetes-preserve-unknown-fields: true
              valuesContent: {type: string, description: Values as YAML text.}
              valuesSecrets:
                type: array
                description: Secrets of this namespace with values as YAML. They override the others.
                maxItems: 32
                items:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, maxLength: 253, pattern: '^[a-z0-9][-a-z0-9.]*$'}
                    keys:
                      type: array
                      description: The keys to read, in this order. By default all, sorted.
                      maxItems: 32
                      items: {type: string}
                    ignoreUpdates:
                      type: boolean
                      description: The Secret may be missing, and its changes cause no upgrade.
              failurePolicy:
                type: string
                description: After Helm has failed, abort waits for a change. reinstall acts as retry.
                enum: [retry, abort, reinstall]
              serverSide:
                type: string
                description: Whether Helm uses server-side apply. auto keeps the release's method.
                enum: ["true", "false", auto]
              forceConflicts:
                type: boolean
                description: Take over fields that another field manager has changed.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: helmcharts.helm.cattle.io
  labels: {decube.io/addon: charts}
spec:
  group: helm.cattle.io
  scope: Namespaced
  names: {kind: HelmChart, plural: helmcharts, shortNames: [hc]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Chart, type: string, jsonPath: .status.chart}
    - {name: Revision, type: integer, jsonPath: .status.revision}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: A release of a Helm chart, with the name of this object.
        required: [spec]
        properties:
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 53}
          spec:
            type: object
            x-kubernetes-validations:
            - rule: >-
                has(self.chartContent) || (has(self.chart) &&
                (has(self.repo) || self.chart.matches('^(https?|oci)://')))
              message: needs chart and repo, or a URL in chart, or chartContent
            - rule: >-
                has(self.targetNamespace) == has(oldSelf.targetNamespace) &&
                (!has(self.targetNamespace) || self.targetNamespace == oldSelf.targetNamespace)
              message: targetNamespace cannot change, since a release cannot move
            - rule: >-
                (has(self.driver) && self.driver == 'configmap') ==
                (has(oldSelf.driver) && oldSelf.driver == 'configmap')
              message: driver cannot change, since a release cannot move
            properties:
              serviceAccountName:
                type: string
                description: The ServiceAccount of this namespace as which Helm acts. Default helm.
                maxLength: 253
                pattern: '^[a-z0-9][-a-z0-9.]*$'
              chart:
                type: string
                description: A name in repo, the URL of an archive, or oci://REGISTRY/PATH.
                maxLength: 2048
              repo:
                type: string
                description: The URL of a chart repository.
                maxLength: 2048
                pattern: '^https?://'
              version:
                type: string
                description: An exact version, not a range. By default the latest stable one.
                maxLength: 128
                pattern: '^(v?[0-9]+(\.[0-9]+){0,2}([-+][-+.0-9A-Za-z]+)?)?$'
              chartContent:
                type: string
                description: The chart's archive in base64. It overrides chart.
              targetNamespace:
                type: string
                description: The namespace of the release. By default that of this object.
                maxLength: 63
                pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'
              createNamespace: {type: boolean, description: Create targetNamespace if it is missing.}
              values:
                type: object
                description: Values, which override valuesContent.
                x-kubernetes-preserve-unknown-fields: true
              valuesContent: {type: string, description: Values as YAML text.}
              valuesSecrets:
                type: array
                description: Secrets of this namespace with values as YAML. They override the others.
                maxItems: 32
                items:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, maxLength: 253, pattern: '^[a-z0-9][-a-z0-9.]*$'}
                    keys:
                      type: array
                      description: The keys to read, in this order. By default all, sorted.
                      maxItems: 32
                      items: {type: string}
                    ignoreUpdates:
                      type: boolean
                      description: The Secret may be missing, and its changes cause no upgrade.
              set:
                type: object
                description: Single values, as for helm --set. They override all others.
                maxProperties: 256
                additionalProperties: {x-kubernetes-int-or-string: true}
              timeout:
                type: string
                description: How long Helm waits for each hook, such as 90s. Default 5m.
                maxLength: 20
                x-kubernetes-validations:
                - rule: duration(self) >= duration('1s') && duration(self) <= duration('30m')
                  message: must be from 1s to 30m
              failurePolicy:
                type: string
                description: After Helm has failed, abort waits for a change. reinstall acts as retry.
                enum: [retry, abort, reinstall]
              serverSide:
                type: string
                description: Whether Helm uses server-side apply. auto keeps the release's method.
                enum: ["true", "false", auto]
              forceConflicts:
                type: boolean
                description: Take over fields that another field manager has changed.
              driver:
                type: string
                description: Where Helm keeps the release. Default secret.
                enum: [secret, configmap]
              takeOwnership:
                type: boolean
                description: Adopt existing objects that do not belong to the release.
              authSecret:
                type: object
                description: A Secret with the username and password of the repository.
                required: [name]
                properties: &named
                  name: {type: string, maxLength: 253, pattern: '^[a-z0-9][-a-z0-9.]*$'}
              authPassCredentials:
                type: boolean
                description: Send authSecret also to other hosts than the repository's.
              dockerRegistrySecret:
                type: object
                description: A Secret of the type kubernetes.io/dockerconfigjson, for oci://.
                required: [name]
                properties: *named
              repoCA: {type: string, description: The CAs of the repository in PEM.}
              repoCAConfigMap:
                type: object
                description: A ConfigMap whose values are CAs of the repository in PEM.
                required: [name]
                properties: *named
              insecureSkipTLSVerify: {type: boolean, description: Accept any certificate.}
              plainHTTP: {type: boolean, description: Reach an OCI registry without TLS.}
              backOffLimit: {type: integer, description: No effect.}
              bootstrap: {type: boolean, description: No effect.}
              helmVersion: {type: string, description: No effect.}
              jobImage: {type: string, description: No effect.}
              podSecurityContext: &ignored
                type: object
                description: No effect.
                x-kubernetes-preserve-unknown-fields: true
              securityContext: *ignored
          status:
            type: object
            properties:
              chart: {type: string, description: The name and version of the deployed chart.}
              revision: {type: integer, description: The deployed revision of the release.}
              observedGeneration: {type: integer}
              inputsDigest: {type: string, description: Identifies the inputs of the last attempt.}
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string}
                    reason: {type: string}
                    message: {type: string}
                    observedGeneration: {type: integer}
                    lastTransitionTime: {type: string, format: date-time}

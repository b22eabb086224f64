# The definition of the custom kind among the examples.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.parity.example.com}
spec:
  group: parity.example.com
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget, listKind: WidgetList}
  versions:
  - name: v1
    served: true
    storage: true
    deprecated: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}}
    additionalPrinterColumns: [{name: Colour, type: string, jsonPath: .spec.colour}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          status: {type: object, properties: {replicas: {type: integer, maximum: 10}}}
          spec:
            type: object
            required: [name]
            properties:
              replicas: {type: integer, minimum: 0, maximum: 10, default: 1}
              ratio: {type: number, multipleOf: 0.1}
              colour: {type: string, enum: [red, blue]}
              name: {type: string, pattern: "^[a-z]+$", minLength: 1, maxLength: 5}
              tags: {type: array, minItems: 1, items: {type: string}, x-kubernetes-list-type: set}
              ports:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items: {type: object, required: [name], properties: {name: {type: string}, port: {type: integer}}}

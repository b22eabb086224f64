apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: nginx
  tls: [{hosts: ["*.example.com"], secretName: web}]
  rules:
  - host: "*.example.com"
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
      - {pathType: ImplementationSpecific, backend: {resource: {kind: Bucket, name: files}}}
then:
- {spec: {rules: [{host: 10.0.0.1, http: {paths: []}}, {host: "a.*.com"}, {host: Web}]}}
- {spec: {rules: [{http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
- {spec: {rules: [{http: {paths: [{path: "a//b/..", pathType: Exact, backend: {}}, {pathType: Odd, backend: {service: {name: web}}}]}}]}}
- {spec: {defaultBackend: {service: {name: "", port: {name: http, number: 80}}}}}
- {spec: {defaultBackend: {service: {name: web, port: {number: 70000}}}, tls: [{hosts: [A], secretName: B}]}}
- {spec: {rules: null}}
- {subresource: status, status: {loadBalancer: {ingress: [{ip: 10.0.0.1}]}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: both, annotations: {kubernetes.io/ingress.class: one}}
spec: {ingressClassName: other, defaultBackend: {service: {name: web, port: {name: http}}}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: k8s.io/ingress-nginx, parameters: {kind: Settings, name: usual}}
then:
- {spec: {controller: k8s.io/other}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: odd}
spec: {controller: nginx}

# A private CA, which also certifies the port of Pebble, a CA with ACME.
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: self-signed}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: root}
spec:
  isCA: true
  commonName: root
  secretName: root
  issuerRef: {kind: ClusterIssuer, name: self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: private}
spec: {ca: {secretName: root}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: pebble}
spec:
  dnsNames: [pebble.default.svc]
  secretName: pebble
  issuerRef: {name: private}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: pebble}
data:
  pebble.json: |
    {"pebble": {
      "listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80,
      "certificate": "/tls/tls.crt", "privateKey": "/tls/tls.key", "keyAlgorithm": "ecdsa",
      "retryAfter": {"authz": 1, "order": 1}
    }}
---
apiVersion: v1
kind: Pod
metadata: {name: pebble, labels: {app: pebble}}
spec:
  containers:
  - name: main
    image: ghcr.io/letsencrypt/pebble:2
    args: [-config=/config/pebble.json]
    env: [{name: PEBBLE_VA_NOSLEEP, value: "1"}]
    readinessProbe: {tcpSocket: {port: 14000}}
    volumeMounts: [{name: config, mountPath: /config}, {name: tls, mountPath: /tls}]
  volumes: [{name: config, configMap: {name: pebble}}, {name: tls, secret: {secretName: pebble}}]
---
apiVersion: v1
kind: Service
metadata: {name: pebble}
spec:
  selector: {app: pebble}
  ports: [{name: acme, port: 14000}, {name: management, port: 15000}]
---
# The application's host name, which leads to the ingress controller.
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: ExternalName, externalName: traefik.kube-system.svc.cluster.local}

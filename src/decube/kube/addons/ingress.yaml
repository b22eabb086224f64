# Traefik as the ingress controller. The Service gives it ports 80 and 443 of every node.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "decube:addon:ingress"}
rules:
- apiGroups: [""]
  resources: [configmaps, nodes, secrets, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingressclasses, ingresses]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "decube:addon:ingress"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "decube:addon:ingress"}
subjects: [{kind: ServiceAccount, name: traefik, namespace: kube-system}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations: {ingressclass.kubernetes.io/is-default-class: "true"}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: kube-system}
spec:
  type: LoadBalancer
  # Each node uses its own pod: it sees the client's address, and needs no other node.
  externalTrafficPolicy: Local
  allocateLoadBalancerNodePorts: false
  selector: {decube.io/addon: ingress}
  ports:
  - {name: web, port: 80, targetPort: web}
  - {name: websecure, port: 443, targetPort: websecure}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: traefik, namespace: kube-system}
spec:
  selector:
    matchLabels: {decube.io/addon: ingress}
  # The old pod of a node serves until the new one is ready.
  updateStrategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels: {decube.io/addon: ingress, app.kubernetes.io/name: traefik}
    spec:
      serviceAccountName: traefik
      priorityClassName: system-cluster-critical
      tolerations: [{operator: Exists, effect: NoSchedule}]
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
      containers:
      - name: traefik
        image: docker.io/library/traefik:v3.8.3
        imagePullPolicy: IfNotPresent
        args:
        - --entrypoints.web.address=:8000
        - --entrypoints.web.transport.lifecycle.requestacceptgracetimeout=3s
        # For a whole request, with its body. Traefik's own 60 s end large uploads.
        - --entrypoints.web.transport.respondingtimeouts.readtimeout=1h
        - --entrypoints.websecure.address=:8443
        - --entrypoints.websecure.http.tls=true
        - --entrypoints.websecure.transport.lifecycle.requestacceptgracetimeout=3s
        - --entrypoints.websecure.transport.respondingtimeouts.readtimeout=1h
        - --entrypoints.traefik.address=:8080
        - --ping=true
        - --providers.kubernetesingress=true
        - --providers.kubernetesingress.allowemptyservices=true
        - --providers.kubernetesingress.ingressendpoint.publishedservice=kube-system/traefik
        - --providers.file.directory=/etc/traefik/routes
        - --global.checknewversion=false
        - --global.sendanonymoususage=false
        - --log.level=INFO
        - --log.nocolor=true
        ports:
        - {name: web, containerPort: 8000}
        - {name: websecure, containerPort: 8443}
        - {name: ping, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /ping, port: ping}
          # /ping responds before the Ingresses are loaded, and until then all requests get 404.
          successThreshold: 3
          periodSeconds: 3
          timeoutSeconds: 2
        livenessProbe:
          httpGet: {path: /ping, port: ping}
          initialDelaySeconds: 30
          timeoutSeconds: 5
        resources:
          requests: {cpu: 20m, memory: 64Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts: [{name: decube-routes, mountPath: /etc/traefik/routes, readOnly: true}]
      # DeCube writes them once an Ingress asks for a certificate, a redirect or a password.
      volumes:
      - name: decube-routes
        projected:
          sources:
          - configMap: {name: decube-ingress-routes, optional: true}
          - secret: {name: decube-ingress-passwords, optional: true}

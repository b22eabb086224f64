# A Git server, and what Flux is to do with its repository.
apiVersion: v1
kind: Pod
metadata: {name: git, labels: {app: git}}
spec:
  containers:
  - name: main
    image: docker.io/library/git:2
    env: [{name: HOME, value: /tmp}]
    command: [sh, -ec]
    args:
    - |
      git config --global user.name Tester
      git config --global user.email tester@example.com
      git init --initial-branch=main /tmp/shop
      mkdir -p /tmp/site/cgi-bin
      printf '#!/bin/sh\nexec /usr/bin/git-http-backend\n' > /tmp/site/cgi-bin/git
      chmod +x /tmp/site/cgi-bin/git
      GIT_PROJECT_ROOT=/tmp GIT_HTTP_EXPORT_ALL=1 exec httpd -f -p 8000 -h /tmp/site
    readinessProbe: {tcpSocket: {port: 8000}}
---
apiVersion: v1
kind: Service
metadata: {name: git}
spec:
  selector: {app: git}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: shop}
spec:
  url: http://git.default/cgi-bin/git/shop
  ref: {branch: main}
  interval: 5s
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: shop}
spec:
  sourceRef: {kind: GitRepository, name: shop}
  targetNamespace: shop
  interval: 10s
  timeout: 5m
  prune: true
  wait: true

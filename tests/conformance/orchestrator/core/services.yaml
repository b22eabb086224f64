apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
then:
- {spec: {ports: [{port: 80, targetPort: http, name: http}, {port: 443, name: https}]}}
- {spec: {type: NodePort}}
- {spec: {type: LoadBalancer, sessionAffinity: ClientIP}}
- {spec: {externalTrafficPolicy: Local}}
- {subresource: status, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}
- {spec: {type: ClusterIP, sessionAffinity: None}}
- {spec: {type: ExternalName, externalName: example.com}}
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432, targetPort: 5433, protocol: TCP, appProtocol: postgres}]}
then:
- {spec: {publishNotReadyAddresses: true}}
---
apiVersion: v1
kind: Service
metadata: {name: annotated-ranges, annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: " 10.0.0.0/8, 2001:db8::/64"}}
spec: {type: LoadBalancer, ports: [{port: 80}]}
then:
- {metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: "10.0.0.1,10.0.0.0/8,"}}}
- {metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: " "}}}
- {spec: {type: NodePort}}
- {metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: unused}}, spec: {loadBalancerSourceRanges: [10.0.0.0/8]}}
---
apiVersion: v1
kind: Service
metadata: {name: topology, annotations: {service.kubernetes.io/topology-mode: Auto}}
spec: {ports: [{port: 80}]}
then:
- {metadata: {annotations: {service.kubernetes.io/topology-aware-hints: auto}}}
- {metadata: {annotations: {service.kubernetes.io/topology-aware-hints: Auto}}}
---
apiVersion: v1
kind: Service
metadata: {name: headless-without-selector}
spec: {clusterIP: None}
---
apiVersion: v1
kind: Service
metadata: {name: outside}
spec: {type: ExternalName, externalName: example.com.}
---
apiVersion: v1
kind: Service
metadata: {name: external-address}
spec: {externalIPs: [192.0.2.9], ports: [{port: 80, protocol: UDP}]}
---
apiVersion: v1
kind: Service
metadata: {name: no-ports}
spec: {}
---
apiVersion: v1
kind: Service
metadata: {name: wrong}
spec:
  type: Odd
  sessionAffinity: Odd
  internalTrafficPolicy: Odd
  externalTrafficPolicy: Local
  trafficDistribution: Odd
  loadBalancerClass: example.com/a
  loadBalancerSourceRanges: [a]
  allocateLoadBalancerNodePorts: true
  healthCheckNodePort: 5
  externalIPs: [a, 127.0.0.1]
  selector: {a: "b c"}
  ports: [{port: 0, targetPort: 80}, {port: 80, name: A, protocol: Odd}, {port: 81, name: a}, {port: 81, name: a, targetPort: "-"}]
---
apiVersion: v1
kind: Service
metadata: {name: node-port-without-type}
spec: {ports: [{port: 80, nodePort: 30080}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: outside}
subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: wrong}
subsets: [{}, {addresses: [{ip: 127.0.0.1}, {ip: a, nodeName: A}, {ip: 0.0.0.0}, {ip: 0.0.0.1}, {ip: 224.0.0.1}, {ip: 224.0.1.1}], notReadyAddresses: [{ip: 169.254.1.1, hostname: a.b}], ports: [{port: 0}, {port: 1, name: A, protocol: Odd}]}]
---
apiVersion: v1
kind: ReplicationController
metadata: {name: web}
spec: {template: {metadata: {labels: {app: web}}, spec: {serviceAccountName: default, hostNetwork: true, containers: [{name: main, image: nginx, ports: [{containerPort: 80}], resources: {limits: {cpu: 1}}}]}}}
then:
- {spec: {replicas: 3}}
- {spec: {selector: {app: other}}}
- {subresource: status, status: {replicas: 3}}
- {subresource: status, status: {replicas: 3, readyReplicas: 5, availableReplicas: -1}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: wrong}
spec: {replicas: -1, selector: {a: b}, template: {metadata: {labels: {"a b": c}}, spec: {restartPolicy: Never, containers: [{name: main, image: " nginx"}]}}}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: nothing}
spec: {}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: web}
template: {spec: {containers: [{name: main, image: nginx}]}}
then:
- {template: {spec: {restartPolicy: Never}}}
- {template: {spec: {containers: []}}}
---
# Found by random changes.
apiVersion: v1
kind: Service
metadata: {name: wrong-addresses}
spec: {clusterIP: a, clusterIPs: [a], ipFamilies: [IPv4, IPv4]}
---
apiVersion: v1
kind: Service
metadata: {name: two-families}
spec: {ipFamilyPolicy: RequireDualStack, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: name-with-address}
spec: {type: ExternalName, externalName: example.com, clusterIP: 10.96.0.7}
---
apiVersion: v1
kind: LimitRange
metadata: {name: no-limits}
spec: {limits: []}
---
# Reserved numbers.
apiVersion: v1
kind: Service
metadata: {name: wanted-numbers}
spec: {type: NodePort, clusterIP: 10.96.0.77, ports: [{port: 80, nodePort: 30077}]}
then:
- {spec: {ports: [{port: 80, nodePort: 80}]}}
- {spec: {ports: [{port: 80, nodePort: 30078}]}}
---
apiVersion: v1
kind: Service
metadata: {name: address-of-another}
spec: {clusterIP: 10.96.0.77, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: port-of-another}
spec: {type: NodePort, ports: [{port: 80, nodePort: 30078}]}
---
apiVersion: v1
kind: Service
metadata: {name: returned-port}
spec: {type: NodePort, ports: [{port: 80, nodePort: 30077}]}
---
apiVersion: v1
kind: Service
metadata: {name: address-outside}
spec: {clusterIP: 192.0.2.1, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: port-outside}
spec: {type: NodePort, ports: [{port: 80, nodePort: 81}]}
---
apiVersion: v1
kind: Service
metadata: {name: health-port-outside}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 82, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: health-port-is-node-port}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 30070, ports: [{port: 80, nodePort: 30070}]}
---
apiVersion: v1
kind: Service
metadata: {name: health-port-of-another}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 30078, ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}, hostname: a, nodeName: b}]
ports: [{port: 80}, {name: metrics, port: 81, protocol: UDP}]
then:
- {endpoints: [{addresses: [192.0.2.2]}]}
- {addressType: IPv6}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: empty}
addressType: IPv4
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: wrong}
addressType: IPv4
endpoints: [{addresses: []}, {addresses: [a, 127.0.0.1, "2001:db8::1"], hostname: a.b, nodeName: A}]
ports: [{port: 80}, {port: 81}, {name: A, port: 82, protocol: Odd, appProtocol: "a b"}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: without-type}
endpoints: [{addresses: [a]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: odd-type}
addressType: Odd

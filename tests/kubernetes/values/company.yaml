# A dual-stack cluster with a Gateway, a mesh, workload identity, and policies that require labels.
ipv6: true
commonLabels: {cost-center: "42", app.kubernetes.io/name: ignored}
commonAnnotations: {owner.example/team: platform, mesh.example/inject: "true"}
hooks:
  podLabels: {task: "true"}
  podAnnotations: {mesh.example/inject: "false"}
  serviceAccountName: hooks
serviceAccount:
  annotations: {identity.example/role: backups}
persistence:
  labels: {cost-center: "42"}
  annotations: {snapshots.example/enabled: "false"}
service:
  type: LoadBalancer
  loadBalancerClass: lb.example/internal
  loadBalancerIP: 192.0.2.1
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  trafficDistribution: PreferSameZone
trustedProxies: [10.1.0.0/24, "2001:db8::/64"]
license:
  key: {existingSecret: license}
  publicKeySecret: license
tls: {plaintextLogin: true}
identity: {host: "login.example:8443", https: true}
gateway:
  enabled: true
  parentRefs: [{name: public, namespace: gateways, sectionName: https}]
  annotations: {dns.example/ttl: "60"}
  webConsole: true
  jsonAPI: true
  grpc: {host: enterprise.example, parentRefs: [{name: internal, sectionName: passthrough}]}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: unchanged}, data: {text: "{{ .token }}"}}
  - |
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: template}
    data: {text: {{ include "muster.address" . | quote }}}

# Five replicas in several zones, with all secrets in existing Secrets.
replicas: 5
fullnameOverride: licenses
existingSecret: license-keys
previousDataKey: true
clusterDomain: k8s.example
region: eu
deploymentID: production
image:
  repository: images.example/muster
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  pullPolicy: Always
  pullSecrets: [images]
group: {create: false}
service:
  name: enterprise
  type: LoadBalancer
  loadBalancerSourceRanges: [192.0.2.0/24]
  trafficDistribution: PreferClose
  annotations: {lb.example/internal: "true"}
  labels: {team: platform}
tls: {secretName: enterprise-tls, trustForOutbound: true}
peerTLS: {secretName: replicas-tls}
license:
  key: {existingSecret: license}
  enterpriseSecret: {existingSecret: enterprise}
auth:
  rootToken: {existingSecret: root}
  clientSecret: {existingSecret: client}
identity:
  host: login.example
  https: true
  connectors: {existingSecret: connectors}
  clients: {existingSecret: clients}
persistence: {size: 50Gi, storageClass: fast}
nodeSpread: required
zoneSpread: DoNotSchedule
upgrade: {deferFinalization: true, guard: true, partition: 4, timeout: 3m}
resources:
  requests: {cpu: "1", memory: 4Gi}
  limits: {memory: 4Gi}

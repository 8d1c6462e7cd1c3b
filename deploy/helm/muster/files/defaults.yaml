# Generated from values.yaml by deploy/helm/copy-files.
enabled: true
replicas: 3
fullnameOverride: muster
image:
  repository: ""
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
existingSecret: ""
previousDataKey: false
sideBySide: false
region: ""
zone: ""
role: ""
group:
  create: true
  joinAddress: ""
  peerDomain: ""
  regions: {}
  peerService:
    type: LoadBalancer
    annotations: {}
    labels: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
clusterDomain: cluster.local
ipv6: false
service:
  name: pach-enterprise
  type: ClusterIP
  ports:
    api: 31650
    login: 31657
    identity: 31658
  annotations: {}
  labels: {}
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  loadBalancerIP: ""
  externalTrafficPolicy: ""
  ipFamilyPolicy: ""
  trafficDistribution: ""
sharedPort:
  enabled: null
  tls:
    enabled: null
    secretName: ""
    certificate: ""
    key: ""
  service:
    name: pachyderm-proxy
    type: ClusterIP
    ports:
      http: 80
      https: 443
      api: 0
      login: 0
      identity: 0
    nodePorts:
      http: 30080
      https: 30443
    annotations: {}
    labels: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
    loadBalancerIP: ""
    externalTrafficPolicy: ""
trustedProxies: []
ingress:
  enabled: false
  name: ""
  className: ""
  host: ""
  annotations: {}
  tls:
    enabled: null
    secretName: ""
  webConsole: false
  jsonAPI: false
gateway:
  enabled: false
  parentRefs: []
  annotations: {}
  webConsole: false
  jsonAPI: false
  grpc:
    host: ""
    parentRefs: []
webConsole:
  enabled: true
  url: ""
jsonAPI:
  enabled: true
tls:
  enabled: null
  plaintextLogin: null
  secretName: ""
  certificate: ""
  key: ""
  trustForOutbound: false
  certManager:
    enabled: false
    issuerRef: {}
    dnsNames: []
peerTLS:
  secretName: ""
  certManager:
    enabled: false
    issuerRef: {}
deploymentID: ""
license:
  key: {value: "", existingSecret: ""}
  activated: false
  enterpriseSecret: {value: "", existingSecret: ""}
  publicKeys: []
  publicKeySecret: ""
setup:
  adminGroups: []
  connectors: {value: [], existingSecret: ""}
auth:
  enabled: true
  rootToken: {value: "", existingSecret: ""}
  clientID: pachd
  clientSecret: {value: "", existingSecret: ""}
  redirectURI: ""
  localhostIssuer: true
  userAccessibleIssuerHost: ""
  trustedPeers: []
  commandLineClient: null
  roleBindings: {}
identity:
  host: ""
  https: false
  issuer: ""
  idTokenExpiry: 24h
  rotationTokenExpiry: 48h
  connectors: {value: [], existingSecret: ""}
  clients: {value: [], existingSecret: ""}
  mockConnector: false
  caCertificates: ""
outboundProxy:
  url: ""
  exceptions: ""
backup:
  schedule: ""
  timeZone: ""
  to: ""
  keep: null
  maxAge: ""
  keepDaily: null
  keepWeekly: null
  existingClaim: ""
  encryption:
    enabled: true
    existingSecret: ""
    previousKey: false
  s3:
    endpoint: ""
    region: ""
    existingSecret: ""
  gcs:
    existingSecret: ""
  azure:
    account: ""
    endpoint: ""
    existingSecret: ""
    workloadIdentity: false
restore:
  backup: ""
  from: ""
  existingClaim: ""
  dropTokens: false
  resetClock: false
  lostDataKey: false
settings: {}
persistence:
  size: 10Gi
  storageClass: ""
  labels: {}
  annotations: {}
upgrade:
  deferFinalization: false
  check: true
  acceptLockouts: false
  guard: false
  timeout: null
  partition: 0
podDisruptionBudget:
  enabled: true
networkPolicy:
  enabled: true
  clients: []
  monitoring: []
  peers: []
  egress:
    enabled: false
    rules: []
monitoring:
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
    runbookURL: ""
    incidents: false
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}
resources: {}
fixedUser: true
serviceAccountName: ""
serviceAccount:
  create: null
  annotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
nodeSpread: auto
affinity: {}
zoneSpread: ScheduleAnyway
topologySpreadConstraints: []
podAnnotations: {}
podLabels: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
commonLabels: {}
commonAnnotations: {}
hooks:
  podLabels: {}
  podAnnotations: {}
  serviceAccountName: ""
extraObjects: []

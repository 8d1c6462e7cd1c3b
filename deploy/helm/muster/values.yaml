# The values of the chart. Unknown keys are errors. Values of Pachyderm's chart are accepted as well, see
# files/pachyderm-values.yaml. A key without a value has its default, except that a switch is then off.

# For the `condition` of a chart that has this one as a dependency.
enabled: true

# 1, 3, 5 or 7. Increase it at any time. Before you decrease it, run `muster replica remove`. With group.regions,
# set the number there instead.
replicas: 3

# The name of the StatefulSet, and the prefix of the pods and other objects. It cannot be changed later.
fullnameOverride: muster

image:
  # The charts of a published release name its image here. Without a repository, nothing is pulled: the nodes must have
  # the image `muster` already.
  repository: ""
  # Default: the appVersion of the chart.
  tag: ""
  # sha256:…; takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets. Those in global.imagePullSecrets are added.
  pullSecrets: []

# The Secret with data-key, bootstrap-token and join-token, from `muster install-secrets` or from your secret store.
# Default: fullnameOverride.
existingSecret: ""
# That Secret also has the key previous-data-key, for a rotation.
previousDataKey: false

# Runs beside Pachyderm's enterprise server in one namespace, until the data is migrated: the Service and the Secrets
# have other names, and there is no Ingress, node port or shared port.
sideBySide: false

# The region and failure domain of these replicas. With group.regions, `region` selects the entry of this release.
region: ""
zone: ""
# voter (default) or observer. Observers need group.joinAddress.
role: ""

group:
  # Replicas create a group if all of them have empty volumes. With false, they only join an existing one, unless
  # restore.backup is set.
  create: true
  # Join the group of another release at this address, grpcs://HOST:PORT, instead of creating one. With `regions`, it is
  # an address that leads to all regions, by default that of sharedPort at identity.host.
  joinAddress: ""
  # Other replicas connect to POD.DOMAIN:31659. Default: the headless Service.
  peerDomain: ""
  # One group in several Kubernetes clusters, as in {eu: {replicas: 2}, us: {replicas: 2}, ap: {replicas: 1}}. All
  # releases have the same values, except for `region`. The voters must add up to 1, 3, 5, 7 or 9. An entry has:
  #   replicas       Required: 1 to 7.
  #   name           Of its StatefulSet and Secrets. Default: fullnameOverride with -REGION. It cannot be changed later.
  #   role           voter (default) or observer.
  #   peerDomain     Default: group.peerDomain, or else the headless Service in the entry's clusterDomain.
  #   clusterDomain  Of its Kubernetes cluster.
  regions: {}
  # With `regions`, each pod has a Service for its peers, with an annotation from which ExternalDNS publishes its name.
  peerService:
    # LoadBalancer or ClusterIP. None creates no Services, for networks in which pods reach each other directly.
    type: LoadBalancer
    # Each is a template, in which {{ .pod }} is the name of the pod, and {{ .host }} its name in the DNS.
    annotations: {}
    labels: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ""

clusterDomain: cluster.local
# Listen on IPv6 as well as IPv4. Required if the pods or Services have IPv6 as their first or only family.
ipv6: false

# The Service for pachctl, member clusters and browsers.
service:
  name: pach-enterprise
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  # With NodePort, these are also the node ports.
  ports:
    api: 31650
    login: 31657
    identity: 31658
  annotations: {}
  labels: {}
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  loadBalancerIP: ""
  # Cluster or Local. Local keeps the addresses of external clients, by which the rate limits count.
  externalTrafficPolicy: ""
  # SingleStack, PreferDualStack or RequireDualStack. The last two need ipv6.
  ipFamilyPolicy: ""
  # PreferClose or its newer name PreferSameZone; rendered from Kubernetes 1.30 on.
  trafficDistribution: ""

# One port for gRPC, logins, the identity provider, the console and the JSON API, with a Service of its own. Set
# identity.host to the host at which clients reach it.
sharedPort:
  # Default: false; with Pachyderm's values, true.
  enabled: null
  tls:
    # Default: true unless the type of the Service is ClusterIP; with Pachyderm's values, false.
    enabled: null
    # Has tls.crt and tls.key. Default: the Secret of tls.secretName.
    secretName: ""
    # PEM. If they are set, the chart creates the Secret of secretName.
    certificate: ""
    key: ""
  service:
    name: pachyderm-proxy
    # ClusterIP, NodePort or LoadBalancer.
    type: ClusterIP
    # 0 leaves a port out.
    ports:
      # With TLS, it redirects to HTTPS.
      http: 80
      # Only with TLS.
      https: 443
      # Further numbers for the same port, as Pachyderm's legacyPorts. With NodePort, these are also the node ports.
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
    # Cluster or Local. Default: Local for a LoadBalancer, so that its clients do not share one rate limit.
    externalTrafficPolicy: ""

# The networks of the proxies behind an Ingress or Gateway, whose x-forwarded-for is trusted. Without them, all users
# of a proxy share one rate limit. Other pods in these networks can claim any address.
trustedProxies: []

# With sharedPort, it routes everything to that port, which the controller must reach with HTTP/2. Otherwise it routes
# /dex and /authorization-code/callback, but not gRPC, and most controllers need tls.plaintextLogin.
ingress:
  enabled: false
  # Default: fullnameOverride.
  name: ""
  className: ""
  host: ""
  annotations: {}
  tls:
    # Default: true, except with the values of Pachyderm's chart. With false, passwords and tokens travel in plaintext.
    enabled: null
    # Empty if the controller has the certificate from elsewhere, as AWS's load balancer does.
    secretName: ""
  # Without sharedPort, also route /console and /api. Both need auth, so license.key.
  webConsole: false
  jsonAPI: false

# Routes for the Gateway API. With `helm template`, add --api-versions gateway.networking.k8s.io/v1.
gateway:
  enabled: false
  # Required: the Gateways, each with a name, the sectionName or port of its HTTPS listener, and optionally a namespace.
  parentRefs: []
  annotations: {}
  # With sharedPort, one route serves everything at identity.host. Otherwise an HTTPRoute serves the logins there; these
  # add /console and /api to it, and need auth, so license.key.
  webConsole: false
  jsonAPI: false
  grpc:
    # The host of the API, which differs from identity.host. It gets a TLSRoute, or a GRPCRoute without tls.enabled.
    host: ""
    # Default: gateway.parentRefs. A TLSRoute needs a listener with the TLS mode Passthrough.
    parentRefs: []

# Muster's console, at /console of the login port.
webConsole:
  enabled: true
  # The address at which browsers reach that port, for links in notifications. Default: the host of auth.redirectURI,
  # unless it is localhost.
  url: ""

# Every RPC as JSON over HTTP, at /api of the login port.
jsonAPI:
  enabled: true

# TLS for clients.
tls:
  # Default: true; with Pachyderm's values, false.
  enabled: null
  # The login and identity ports use plaintext anyway. Default: false; with Pachyderm's values, true.
  plaintextLogin: null
  # Has tls.crt and tls.key. Default: fullnameOverride with -tls.
  secretName: ""
  # PEM. If they are set, the chart creates the Secret.
  certificate: ""
  key: ""
  # Also trust the certificates in the Secret for connections to identity providers.
  trustForOutbound: false
  certManager:
    enabled: false
    # Required: name, and optionally kind and group.
    issuerRef: {}
    # All names of the certificate. Default: the names of the Service.
    dnsNames: []

# Mutual TLS between the replicas, which is always on.
peerTLS:
  # Has ca.crt, tls.crt and tls.key. The certificate contains the names of all pods. Default: fullnameOverride with
  # -peer-tls.
  secretName: ""
  certManager:
    enabled: false
    # A CA that issues nothing else: its certificates give full access to the group. Default: the chart creates one.
    issuerRef: {}

# The deployment ID that clients see.
deploymentID: ""

# A secret is given as `value`, or as the name of an `existingSecret` with the key in the comment.
license:
  # enterprise-license-key: the activation code. Without it, use the command line for the license and the login.
  key: {value: "", existingSecret: ""}
  # Without key: confirms that you have activated a license by hand, so that the server may be published.
  activated: false
  # enterprise-secret: for the server's own registration. Default: from the Secret of existingSecret.
  enterpriseSecret: {value: "", existingSecret: ""}
  # Public keys (PEM) of your own license authorities.
  publicKeys: []
  # A Secret with one further public key as authority.pub, such as that of `muster init`.
  publicKeySecret: ""

# Applies once, to a new group, and needs license.key. Afterward, commands change the roles and connectors.
setup:
  # The groups whose members are the first administrators.
  adminGroups: []
  # upstream-idps: the first connectors. The Secret can be deleted afterward.
  connectors: {value: [], existingSecret: ""}

auth:
  # Without license.key, the root token activates auth as soon as you activate a license.
  enabled: true
  # root-token. Default: from the Secret of existingSecret. Also used by helm test and helm upgrade.
  rootToken: {value: "", existingSecret: ""}
  # The OIDC client of this server.
  clientID: pachd
  # pachd-oauth-client-secret. Default: from the Secret of existingSecret.
  clientSecret: {value: "", existingSecret: ""}
  # Default: /authorization-code/callback at identity.host, or at localhost.
  redirectURI: ""
  # The server reaches the issuer at its own address.
  localhostIssuer: true
  # The host at which browsers reach the issuer. Default: identity.host, or localhost.
  userAccessibleIssuerHost: ""
  trustedPeers: []
  # Declare the OIDC client muster-cli, which `muster login --device` needs. Default: true; with Pachyderm's values, false.
  commandLineClient: null
  # Principal: list of roles. If it is set, it owns the roles: others are deleted, and commands cannot change them.
  roleBindings: {}

identity:
  # The host of sharedPort or of a proxy for logins, with the port unless it is 80 or 443. With ingress.enabled, it is
  # ingress.host.
  host: ""
  # That host uses HTTPS. Also set by ingress.tls.enabled and sharedPort.tls.enabled.
  https: false
  # Default: /dex at that host, or at the Service.
  issuer: ""
  idTokenExpiry: 24h
  rotationTokenExpiry: 48h
  # upstream-idps. If it is set, it owns the connectors: others are deleted, and commands cannot change them.
  connectors: {value: [], existingSecret: ""}
  # additional-oidc-clients. Commands cannot change these clients.
  clients: {value: [], existingSecret: ""}
  # Only for tests: without connectors, anybody can log in as an administrator with admin/password.
  mockConnector: false
  # Additional CA certificates (PEM) for identity providers and receivers of notifications.
  caCertificates: ""

# For requests to identity providers and to the store of the backups.
outboundProxy:
  url: ""
  # Separated by commas, as in no_proxy.
  exceptions: ""

backup:
  # A cron expression, or an interval such as `@every 6h`. Default: `@hourly`. Backups are written if `to` is set.
  schedule: ""
  # Of the schedule, such as Europe/Berlin. Default: UTC.
  timeZone: ""
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or the folder at which existingClaim is mounted. While
  # there are backups, replicas with empty volumes do not create an empty group.
  to: ""
  # The newest backups to keep; 0 keeps all. Default: 48.
  keep: null
  # A duration, such as 30d.
  maxAge: ""
  # Also keep the last backup of so many days and weeks. Defaults: 14 and 8.
  keepDaily: null
  keepWeekly: null
  # A PersistentVolumeClaim with ReadWriteMany.
  existingClaim: ""
  encryption:
    # Encrypt whole backups, and decrypt them for a restore. `muster init` makes the key.
    enabled: true
    # Has backup-key. Default: fullnameOverride with -backup.
    existingSecret: ""
    # That Secret also has previous-backup-key, which decrypts older backups.
    previousKey: false
  # These also apply to restore.from. The keys of each Secret become variables. For workload identity, set
  # serviceAccount.annotations instead of a Secret.
  s3:
    endpoint: ""
    region: ""
    # Has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    existingSecret: ""
  gcs:
    # Has GOOGLE_SERVICE_ACCOUNT_KEY, the key of a service account in JSON.
    existingSecret: ""
  azure:
    # The name of the storage account.
    account: ""
    endpoint: ""
    # Has AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN.
    existingSecret: ""
    # Gives the replicas the label that Azure's workload identity requires.
    workloadIdentity: false

# It has an effect only if the volumes of all replicas are empty.
restore:
  # latest, the name of a backup, the absolute path of a backup or snapshot file, such as one in the folder of `from`,
  # or none for an empty group although there are backups.
  backup: ""
  # In the form of backup.to, which is the default.
  from: ""
  # A PersistentVolumeClaim that all pods mount read-only at the folder of `from`: ReadOnlyMany or ReadWriteMany.
  existingClaim: ""
  # Delete the tokens of robots and for enrollment.
  dropTokens: false
  # Set the group's time back to the clock.
  resetClock: false
  # Restore although the data key does not decrypt the secrets of the backup.
  lostDataKey: false

# Further settings of `muster serve`, such as `log-level: debug`. They take precedence. The grace period of the pods
# follows shutdown-wait, which is 2m.
settings: {}

# The volume of each replica. It cannot be changed later, and is kept when the release is uninstalled.
persistence:
  size: 10Gi
  storageClass: ""
  labels: {}
  annotations: {}

upgrade:
  # Keep helm rollback possible after an upgrade until you run `muster upgrade finalize`. Otherwise a healthy group
  # finalizes after three days, or after settings.finalize-after.
  deferFinalization: false
  # Before an upgrade or rollback, check the new values and the group's health, and make pod 0 the leader.
  check: true
  # Upgrade although that check names roles, connectors or audit records that the rollout would delete.
  acceptLockouts: false
  # Keep a stopped rollout from spreading to the other pods on Kubernetes 1.37 and later. Recommended.
  # It installs a ValidatingAdmissionPolicy, which needs cluster-wide rights, and which Helm never removes.
  guard: false
  # How long that check waits for a healthy group. Replicas that do not respond can add a few minutes.
  # Default: 1m; with several regions 4m, because it also waits for their rollouts.
  timeout: null
  # Only pods with this ordinal or a higher one are updated.
  partition: 0

podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # NetworkPolicyPeers that may reach the API, login and identity ports. Default: all.
  clients: []
  # Those that may reach the metrics. Default: all.
  monitoring: []
  # Replicas of other releases. Default: none; with group.regions, all addresses may reach the peer port.
  peers: []
  egress:
    # Allows only DNS, other replicas and these rules, such as for identity providers and backups.
    enabled: false
    rules: []

monitoring:
  # For the Prometheus operator. With `helm template`, add --api-versions monitoring.coreos.com/v1.
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
    # The URL of docs/runbooks.md. Default: the page that Muster serves, if webConsole.url or the login host is set.
    runbookURL: ""
    # Also alert on the incidents of clusters. Only if Muster has no receiver for them.
    incidents: false
  # A ConfigMap for the sidecar of Grafana's chart.
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}

# Default: requests of 100m and 320Mi, and a limit of 2Gi. For 3,000 clusters, request 500m and 768Mi.
resources: {}
# Run as user and group 65532. Use false where the platform assigns them, as OpenShift does.
fixedUser: true
# The account of the replicas. Its token for the Kubernetes API is not mounted. Default: fullnameOverride if the chart
# creates the account, otherwise the default account of the namespace.
serviceAccountName: ""
serviceAccount:
  # Default: true if there are annotations.
  create: null
  # For workload identity. A change restarts the replicas.
  annotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# required: a pod waits for a node without another replica. preferred: it shares a node if no other one is available,
# as during a drain, and stays there. auto: required if Helm finds a node for each replica. helm template and Argo CD
# cannot look, so set required there if you have the nodes.
nodeSpread: auto
# Default: prefer different nodes.
affinity: {}
# With three or more zones, use DoNotSchedule.
zoneSpread: ScheduleAnyway
# Replaces the constraint of zoneSpread.
topologySpreadConstraints: []
# For the replicas.
podAnnotations: {}
podLabels: {}
# They replace variables of the same name.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# For all pods and other objects, except for volume claims and extraObjects.
commonLabels: {}
commonAnnotations: {}

# The pods of the upgrade check and of helm test.
hooks:
  podLabels: {}
  podAnnotations: {}
  # An account that exists before the upgrade starts. It needs no permissions.
  serviceAccountName: ""

# Further objects of the release. A map is rendered unchanged, and a string as a template.
extraObjects: []

# How the values of Pachyderm's chart become values of this chart. Read by templates/_values.tpl and by
# `muster migrate values`.

# Values for which Pachyderm's chart has another default.
defaults:
  auth.commandLineClient: false
  ingress.tls.enabled: false
  sharedPort.enabled: true
  sharedPort.tls.enabled: false
  tls.enabled: false
  tls.plaintextLogin: true

# Pachyderm's value: this chart's value. Empty values, `false` and 0 are skipped.
moved:
  enterpriseServer.affinity: affinity
  enterpriseServer.annotations: podAnnotations
  enterpriseServer.image.pullPolicy: image.pullPolicy
  enterpriseServer.nodeSelector: nodeSelector
  enterpriseServer.podLabels: podLabels
  enterpriseServer.priorityClassName: priorityClassName
  enterpriseServer.resources: resources
  enterpriseServer.service.apiGRPCPort: service.ports.api
  enterpriseServer.service.identityPort: service.ports.identity
  enterpriseServer.service.labels: service.labels
  enterpriseServer.service.oidcPort: service.ports.login
  enterpriseServer.service.type: service.type
  enterpriseServer.tls.enabled: tls.enabled
  enterpriseServer.tls.newSecret.crt: tls.certificate
  enterpriseServer.tls.newSecret.key: tls.key
  enterpriseServer.tls.secretName: tls.secretName
  enterpriseServer.tolerations: tolerations
  global.customCaCerts: tls.trustForOutbound
  global.imagePullSecrets: image.pullSecrets
  global.noProxy: outboundProxy.exceptions
  global.proxy: outboundProxy.url
  global.securityContexts.enabled: fixedUser
  ingress.annotations: ingress.annotations
  ingress.className: ingress.className
  ingress.enabled: ingress.enabled
  ingress.host: ingress.host
  ingress.tls.enabled: ingress.tls.enabled
  ingress.tls.secretName: ingress.tls.secretName
  ingress.uriHttpsProtoOverride: identity.https
  oidc.IDTokenExpiry: identity.idTokenExpiry
  oidc.RotationTokenExpiry: identity.rotationTokenExpiry
  oidc.additionalClients: identity.clients.value
  oidc.additionalClientsSecretName: identity.clients.existingSecret
  oidc.issuerURI: identity.issuer
  oidc.mockIDP: identity.mockConnector
  oidc.upstreamIDPs: identity.connectors.value
  oidc.upstreamIDPsSecretName: identity.connectors.existingSecret
  oidc.userAccessibleOauthIssuerHost: auth.userAccessibleIssuerHost
  pachd.activateAuth: auth.enabled
  pachd.additionalTrustedPeers: auth.trustedPeers
  pachd.clusterDeploymentID: deploymentID
  pachd.enterpriseLicenseKey: license.key.value
  pachd.enterpriseLicenseKeySecretName: license.key.existingSecret
  pachd.enterpriseSecret: license.enterpriseSecret.value
  pachd.enterpriseSecretSecretName: license.enterpriseSecret.existingSecret
  pachd.localhostIssuer: auth.localhostIssuer
  pachd.oauthClientID: auth.clientID
  pachd.oauthClientSecret: auth.clientSecret.value
  pachd.oauthClientSecretSecretName: auth.clientSecret.existingSecret
  pachd.oauthRedirectURI: auth.redirectURI
  pachd.pachAuthClusterRoleBindings: auth.roleBindings
  pachd.rootToken: auth.rootToken.value
  pachd.rootTokenSecretName: auth.rootToken.existingSecret
  proxy.enabled: sharedPort.enabled
  proxy.host: identity.host
  proxy.service.annotations: sharedPort.service.annotations
  proxy.service.externalTrafficPolicy: sharedPort.service.externalTrafficPolicy
  proxy.service.httpNodePort: sharedPort.service.nodePorts.http
  proxy.service.httpPort: sharedPort.service.ports.http
  proxy.service.httpsNodePort: sharedPort.service.nodePorts.https
  proxy.service.httpsPort: sharedPort.service.ports.https
  proxy.service.labels: sharedPort.service.labels
  proxy.service.legacyPorts.grpc: sharedPort.service.ports.api
  proxy.service.legacyPorts.identity: sharedPort.service.ports.identity
  proxy.service.legacyPorts.oidc: sharedPort.service.ports.login
  proxy.service.loadBalancerIP: sharedPort.service.loadBalancerIP
  proxy.service.type: sharedPort.service.type
  proxy.tls.enabled: sharedPort.tls.enabled
  proxy.tls.secret.cert: sharedPort.tls.certificate
  proxy.tls.secret.key: sharedPort.tls.key
  proxy.tls.secretName: sharedPort.tls.secretName

# For these, `false` and 0 are not skipped.
onByDefault:
  - global.securityContexts.enabled
  - pachd.activateAuth
  - proxy.enabled
  - proxy.service.httpPort

# Pachyderm's value: the switch that makes its chart ignore the value, if it is false.
onlyWith:
  proxy.host: proxy.enabled

# Their effect follows from other values, or always applies.
switches:
  - enterpriseServer.enabled
  - enterpriseServer.tls.newSecret.create
  - oidc.requireVerifiedEmail

# Why a value, and all below it, has no equivalent.
reasons:
  cloudsqlAuthProxy: Muster needs no database
  console: Console runs in the member clusters; add its OIDC client to identity.clients
  deployTarget: Muster needs no object storage
  determined: Determined is not installed; add its OIDC client to identity.clients
  enterpriseServer.clusterDeploymentID: it has no effect in Pachyderm's chart either; set deploymentID
  enterpriseServer.image: it names an image of pachd; set image.repository and image.tag
  enterpriseServer.service.prometheusPort: only the Service muster-metrics has the metrics port
  enterpriseServer.service.s3GatewayPort: an enterprise server has no S3 gateway
  etcd: Muster needs no etcd; set persistence for its own volumes
  externalService: it has no effect in Pachyderm's chart either; set service.type
  global.image: set image.repository, including the registry
  global.postgresql: Muster needs no database
  ingress.tls.newSecret: create the Secret of ingress.tls.secretName yourself
  kubeEventTail: it belongs to member clusters
  loki-stack: Muster logs to standard error
  oidc.dexCredentialSecretName: connectors read no files; put their content into identity.connectors
  pachd: it belongs to member clusters
  pachw: it belongs to member clusters
  pgbouncer: Muster needs no database
  postgresql: Muster needs no database
  preflightCheckJob: Muster needs no database
  proxy: there are no pods of Envoy; the replicas serve its port themselves
  proxy.service.legacyPorts: an enterprise server has no S3 gateway, and Console runs in the member clusters
  proxy.service.legacyPorts.metrics: only the Service muster-metrics has the metrics port
  testConnection: helm test uses the image of Muster

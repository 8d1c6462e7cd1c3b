# Pachyderm's values: all secrets in the file, node ports, and an Ingress without Envoy.
deployTarget: CUSTOM
console: {enabled: false}
proxy: {enabled: false}
global:
  imagePullSecrets: [images]
  customCaCerts: true
  proxy: http://proxy.example:3128
  noProxy: .svc
  postgresql: {postgresqlHost: database.example}
enterpriseServer:
  enabled: true
  image: {tag: 2.11.6, pullPolicy: Always}
  service: {type: NodePort, apiGRPCPort: 32650, oidcPort: 32657, identityPort: 32658, labels: {team: platform}}
  tls:
    enabled: true
    secretName: enterprise-tls
    newSecret: {create: true, crt: "a\ncertificate\n", key: "a\nkey\n"}
  podLabels: {team: platform}
  annotations: {owner: platform}
  nodeSelector: {pool: infrastructure}
  tolerations: [{key: dedicated, operator: Exists}]
  resources: {requests: {memory: 4G}}
ingress:
  enabled: true
  host: login.example
  annotations: {ingress.example/timeout: "60"}
  tls: {enabled: true, secretName: login-tls}
pachd:
  enabled: false
  clusterDeploymentID: enterprise
  enterpriseLicenseKey: a-code
  enterpriseSecret: an-enterprise-secret
  rootToken: a-root-token
  oauthClientID: enterprise
  oauthClientSecret: a-client-secret
  localhostIssuer: "false"
  additionalTrustedPeers: [console-eu]
  pachAuthClusterRoleBindings: {"group:admins": [clusterAdmin]}
  storage: {backend: AMAZON}
oidc:
  mockIDP: false
  requireVerifiedEmail: yes
  IDTokenExpiry: 12h
  upstreamIDPs:
    - {id: corp, name: Corp, type: oidc, config: {issuer: "https://idp.example", clientID: muster, clientSecret: "0123"}}
  additionalClients:
    - {id: console-eu, name: Console, secret: "no", redirect_uris: ["https://console.example/oauth/callback"]}

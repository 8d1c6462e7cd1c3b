# Logins through an Ingress, with secrets in the values that need quotes.
webConsole: {url: "https://login.example"}
ingress:
  webConsole: true
  jsonAPI: true
  enabled: true
  className: nginx
  host: login.example
  annotations: {ingress.example/timeout: "60"}
  tls: {enabled: true, secretName: login-tls}
tls: {plaintextLogin: true, certificate: a certificate, key: a key}
license:
  key: {value: a-code}
  enterpriseSecret: {value: "0123"}
  publicKeys: ["first\nkey\n", "second\nkey\n"]
upgrade: {acceptLockouts: true}
auth:
  rootToken: {value: "a: \"token\" # {{ x }}"}
  clientID: enterprise
  clientSecret: {value: "true"}
  redirectURI: https://login.example/authorization-code/callback?x=1
  localhostIssuer: false
  userAccessibleIssuerHost: users.example
  trustedPeers: [console]
  roleBindings: {"group:admins": [clusterAdmin]}
identity:
  issuer: https://login.example/issuer/dex
  idTokenExpiry: 1h
  rotationTokenExpiry: 2h
  caCertificates: a certificate
  connectors:
    value:
      - {id: corp, name: Corp, type: oidc, config: {issuer: "https://idp.example", clientID: muster, clientSecret: s}}
  clients:
    value:
      - {id: console, name: Console, secret: s, redirect_uris: ["https://console.example/oauth/callback"]}

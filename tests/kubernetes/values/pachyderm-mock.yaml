# Pachyderm's values: the mock connector, and an issuer at the Service.
deployTarget: LOCAL
console: {enabled: false}
enterpriseServer: {enabled: true}
pachd:
  enabled: false
  enterpriseLicenseKey: a-code
  enterpriseSecret: an-enterprise-secret
  rootToken: a-root-token
  oauthClientSecret: a-client-secret
  oauthRedirectURI: http://localhost:31657/authorization-code/callback
oidc:
  mockIDP: true
  issuerURI: http://pach-enterprise.enterprise.svc.cluster.local:31658/dex
  userAccessibleOauthIssuerHost: localhost:31658

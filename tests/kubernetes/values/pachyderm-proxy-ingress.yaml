# Pachyderm's values: an Ingress in front of Envoy, which has node ports and legacy ports.
deployTarget: LOCAL
console: {enabled: false}
enterpriseServer: {enabled: true}
pachd: {enabled: false, activateAuth: false}
ingress:
  enabled: true
  host: enterprise.example
  tls: {enabled: true, secretName: public}
proxy:
  replicas: 2
  service:
    type: NodePort
    httpPort: 8080
    httpNodePort: 31080
    externalTrafficPolicy: Local
    annotations: {ingress.example/scheme: h2c}
    labels: {team: platform}
    legacyPorts: {grpc: 30750, oidc: 30757, identity: 30758, metrics: 30756}

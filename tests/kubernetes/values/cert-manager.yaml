# The API has a public certificate; the chart creates the CA of the replicas.
tls:
  certManager:
    enabled: true
    issuerRef: {name: public, kind: ClusterIssuer}
    dnsNames: [enterprise.example]
peerTLS:
  certManager: {enabled: true}

# Observers in another region, for the group of another release.
replicas: 2
fullnameOverride: muster-us
region: us
zone: us-1
role: observer
group: {joinAddress: "grpcs://enterprise.example:31650", peerDomain: us.replicas.example}
peerTLS:
  certManager:
    enabled: true
    issuerRef: {name: replicas, kind: ClusterIssuer}
networkPolicy:
  peers: [{ipBlock: {cidr: 198.51.100.0/24}}]

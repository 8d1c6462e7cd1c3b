# Regions whose pods reach each other directly, and one with observers.
region: eu
group:
  regions:
    eu: {replicas: 1, clusterDomain: eu.local}
    us: {replicas: 1, clusterDomain: us.local}
    ap: {replicas: 1, peerDomain: ap.example}
    sa: {replicas: 2, clusterDomain: sa.local, role: observer}
  joinAddress: grpcs://muster.example:31650
  peerService: {type: None}
networkPolicy:
  peers: [{ipBlock: {cidr: 198.51.100.0/24}}]

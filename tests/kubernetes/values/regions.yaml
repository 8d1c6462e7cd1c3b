# One of three regions behind internal load balancers. The first one has kept its name.
region: us
license:
  key: {existingSecret: muster-license}
identity: {host: muster.example}
sharedPort:
  enabled: true
  service: {type: LoadBalancer}
group:
  regions:
    eu: {replicas: 2, name: muster}
    us: {replicas: 2}
    ap: {replicas: 1}
  peerDomain: peers.example
  peerService:
    annotations: {balancer.example/name: "{{ .Values.region }}/{{ .pod }}/{{ .host }}"}
    labels: {network: internal}
    loadBalancerSourceRanges: [198.51.100.0/24]
    loadBalancerClass: balancer.example/internal

# One load balancer with TLS, and all further numbers of the port.
identity: {host: "es.example:8443"}
license:
  key: {existingSecret: license}
sharedPort:
  enabled: true
  tls: {secretName: public, certificate: a certificate, key: a key}
  service:
    name: public
    type: LoadBalancer
    ports: {http: 0, https: 8443, api: 30650, login: 30657, identity: 30658}
    annotations: {lb.example/type: network}
    labels: {team: platform}
    loadBalancerSourceRanges: [192.0.2.0/24]
    loadBalancerClass: lb.example/public
    loadBalancerIP: 192.0.2.2
    externalTrafficPolicy: Cluster

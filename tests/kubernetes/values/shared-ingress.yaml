# An Ingress and node ports in front of the shared port, and a restore from the volume of another installation.
ingress: {enabled: true, name: public, host: es.example, tls: {enabled: false}}
sharedPort:
  enabled: true
  service: {type: NodePort, nodePorts: {http: 32080, https: 32443}}
restore: {backup: latest, from: /old, existingClaim: old-backups, dropTokens: true, resetClock: true, lostDataKey: true}
backup: {encryption: {enabled: false}}
license: {key: {existingSecret: license}}

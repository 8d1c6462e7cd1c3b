# One replica without TLS, for a test cluster.
replicas: 1
tls: {enabled: false}
podDisruptionBudget: {enabled: false}
networkPolicy: {enabled: false}
upgrade: {check: false}
license:
  key: {value: a-code}
identity: {mockConnector: true}
service:
  type: NodePort
  ports: {api: 30650, login: 30657, identity: 30658}
webConsole: {enabled: false}
jsonAPI: {enabled: false}

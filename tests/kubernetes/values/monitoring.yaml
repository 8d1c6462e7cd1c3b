# The Prometheus operator and Grafana, behind a strict network policy.
monitoring:
  serviceMonitor: {enabled: true, interval: 30s, labels: {release: prometheus}}
  prometheusRule: {enabled: true, incidents: true, runbookURL: "https://wiki.example/muster.md", labels: {release: prometheus}}
  dashboards: {enabled: true, labels: {folder: muster}}
networkPolicy:
  clients: [{namespaceSelector: {matchLabels: {pachyderm: member}}}]
  monitoring: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  egress:
    enabled: true
    rules: [{to: [{ipBlock: {cidr: 203.0.113.0/24}}], ports: [{port: 443}]}]

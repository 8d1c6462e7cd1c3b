# A platform that assigns users and nodes, beside Pachyderm's server, with backups on a shared volume.
replicas: 7
sideBySide: true
fixedUser: false
image: {tag: 0.1.0-custom}
priorityClassName: system-cluster-critical
nodeSelector: {pool: infrastructure}
tolerations: [{key: dedicated, operator: Exists}]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: muster}}}
topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {suite: pachyderm}}}
podAnnotations: {sidecar.example/inject: "false"}
podLabels: {team: platform}
backup: {schedule: "@daily", to: /backups, keep: 0, existingClaim: backups}
settings:
  log-format: text
  snapshot-bytes: 134217728
  trusted-proxy: [10.0.0.0/8, 192.168.0.0/16]
  no-default-license-key: true
extraEnv: [{name: SESSION_DURATION_MINUTES, value: "60"}]
extraVolumes: [{name: ldap, secret: {secretName: ldap}}]
extraVolumeMounts: [{name: ldap, mountPath: /dexcreds, readOnly: true}]

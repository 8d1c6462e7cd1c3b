# Backups in S3, through a proxy.
backup:
  schedule: "0 */6 * * *"
  to: s3://backups/muster
  keep: 28
  maxAge: 30d
  s3: {endpoint: "http://s3.example:9000", region: eu-1, existingSecret: s3}
outboundProxy: {url: "http://proxy.example:3128", exceptions: "s3.example,.svc"}
serviceAccountName: backups
license:
  key: {value: a-code}
auth: {enabled: false}

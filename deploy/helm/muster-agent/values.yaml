# The values of the chart. Unknown keys are errors.

# The name of the StatefulSet. It cannot be changed later, because the volume has it, too.
fullnameOverride: muster-agent

image:
  # The charts of a published release name its image here. Without a repository, nothing is pulled: the nodes must have
  # the image `muster` already.
  repository: ""
  # Default: the appVersion of the chart.
  tag: ""
  # sha256:…; takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# With an ID, the agent enrolls the cluster at server.address.
enrollment:
  # The ID of the cluster in Muster.
  id: ""
  # Where users reach the cluster: https://HOST of Pachyderm's proxy, or grpc[s]://HOST:PORT of pachd.
  url: ""
  # The redirect URI of the cluster's login. Default: /authorization-code/callback at the proxy, or on port 30657.
  redirect: ""
  # Replace a login that uses another identity provider, such as the one of Pachyderm's chart.
  replaceLogin: false
  # Give Pachyderm's Console the OIDC client ID-console. Its secret is the key OAUTH_CLIENT_SECRET in the Secret below.
  console: false
  # The redirect URI of Console. Default: /oauth/callback/?inline=true at the proxy, or at http://localhost:4000.
  consoleRedirect: ""

credentials:
  # With a token, the chart creates the Secret NAME-enrollment, and keeps it when it is uninstalled. For that, Helm must be
  # able to read the namespace, which Argo CD and `helm template` cannot: use existingSecret there.
  enrollmentToken: ""
  # Default: the one that Pachyderm's chart gives pachd, or else the one of an earlier installation, or else a new one.
  rootToken: ""
  # Without enrollmentToken: the Secret with the keys enrollment-token and root-token. Without enrollment.id, it has the
  # key credentials.json, which `muster cluster create` writes.
  existingSecret: muster-agent

server:
  # For the enrollment: grpcs://HOST:PORT of Muster, as pachd and the agent reach it.
  address: ""
  # With credentials.enrollmentToken: Muster's private CA as PEM. The chart also stores it for pachd, as NAME-ca.
  caCert: ""
  # The key in that Secret with the CA certificates of Muster, such as ca.crt. Default: those of the image.
  caCertKey: ""

pachd:
  # grpc://HOST:PORT or grpcs://HOST:PORT, as the pod reaches it. This port of Pachyderm's chart never has TLS.
  address: grpc://pachd-peer:30653
  # The key in that Secret with the CA certificates of pachd, such as cluster-ca.crt.
  caCertKey: ""
  # With server.caCert: the Secret of pachd's own certificate, to which you add that CA.
  tlsSecret: ""
  # For a member of another enterprise server, with an external Postgres: true once you have created the database dex.
  hasDexDatabase: false

# Where users reach a cluster that you have enrolled by hand, for the probe `url`. Default: enrollment.url.
url: ""

probes:
  # The probes of the cluster to turn off: login, storage, url.
  disable: []

# The volume with the agent's credentials, and its record of policies and locks.
persistence:
  # Default: the default class of the cluster.
  storageClass: ""
  size: 1Gi

# A NetworkPolicy that denies all connections to the pod.
networkPolicy: true
# Run as user 65532. Set it to false on OpenShift, which assigns the user.
fixedUser: true
logLevel: info

resources:
  requests: {cpu: 10m, memory: 64Mi}
  limits: {memory: 256Mi}

podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# Further variables of `muster agent`, in the format of Kubernetes.
extraEnv: []

# The first connectors from a Secret, as `muster init --kubernetes` writes the values.
license:
  key: {existingSecret: muster-licensing}
  publicKeySecret: muster-licensing
identity:
  host: muster.example
setup:
  adminGroups: [platform]
  connectors: {existingSecret: muster-login}
sharedPort:
  enabled: true

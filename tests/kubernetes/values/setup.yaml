# A new group whose roles and connectors belong to commands.
license:
  key: {value: a-code}
auth: {commandLineClient: false}
setup:
  adminGroups: ["cn=platform,ou=groups"]
  connectors:
    value:
      - {id: corp, name: Corp, type: oidc, config: {issuer: "https://idp.example", clientID: muster, clientSecret: s}}

{{/* License, auth and identity provider, with the variables, Secrets and keys that Pachyderm's chart has. */}}

{{- define "muster.hasLicense" -}}
{{ if or .Values.license.key.value .Values.license.key.existingSecret }}true{{ end }}
{{- end -}}

{{- define "muster.hasAuth" -}}
{{ if and (include "muster.hasLicense" .) .Values.auth.enabled }}true{{ end }}
{{- end -}}

{{/* Whether the root token activates auth as soon as somebody activates a license. */}}
{{- define "muster.awaitsLicense" -}}
{{ if and .Values.auth.enabled (not (include "muster.hasLicense" .)) (not (include "muster.onlyJoins" .)) }}true{{ end }}
{{- end -}}

{{- define "muster.usesMockConnector" -}}
{{- $connectors := .Values.identity.connectors -}}
{{ if and .Values.identity.mockConnector (not $connectors.value) (not $connectors.existingSecret) }}true{{ end }}
{{- end -}}

{{/* The Secret that has a secret. Takes a list: the context, the secret, and the suffix of the chart's own Secret. */}}
{{- define "muster.secretOf" -}}
{{- $secret := index . 1 -}}
{{- if $secret.existingSecret -}}
{{ $secret.existingSecret }}
{{- else if $secret.value -}}
{{ include "muster.pachydermPrefix" (first .) }}-{{ last . }}
{{- else -}}
{{ include "muster.keysSecret" (first .) }}
{{- end -}}
{{- end -}}

{{/* A list of maps: `variable` with its `value`, or with a `secret` or `configMap` and the `key` in it. */}}
{{- define "muster.pachydermVariables" -}}
{{- $prefix := include "muster.pachydermPrefix" . -}}
{{- $identity := .Values.identity -}}
{{- if include "muster.hasLicense" . }}
- variable: LICENSE_KEY
  secret: {{ include "muster.secretOf" (list . .Values.license.key "license") | quote }}
  key: enterprise-license-key
- variable: ENTERPRISE_SECRET
  secret: {{ include "muster.secretOf" (list . .Values.license.enterpriseSecret "enterprise") | quote }}
  key: enterprise-secret
- {variable: IDP_CONFIG, configMap: {{ $prefix }}-identity-config, key: identity-config}
{{- if or $identity.connectors.existingSecret (include "muster.connectors" .) }}
- variable: IDP_CONNECTORS
  secret: {{ $identity.connectors.existingSecret | default (printf "%s-identity" $prefix) | quote }}
  key: upstream-idps
{{- end }}
{{- end }}
{{- /* Without license.key, ACTIVATE_AUTH stays unset, so that the root token activates auth with a later license. */}}
{{- if not .Values.auth.enabled }}
- {variable: ACTIVATE_AUTH, value: "false"}
{{- else if include "muster.hasAuth" . }}
- {variable: ACTIVATE_AUTH, value: "true"}
- variable: AUTH_ROOT_TOKEN
  secret: {{ include "muster.secretOf" (list . .Values.auth.rootToken "auth") | quote }}
  key: root-token
- {variable: AUTH_CONFIG, secret: {{ $prefix }}-auth, key: auth-config}
- variable: AUTH_CLIENT_SECRET
  secret: {{ include "muster.secretOf" (list . .Values.auth.clientSecret "auth") | quote }}
  key: pachd-oauth-client-secret
- {variable: IDP_CLIENTS, configMap: {{ $prefix }}-identity-config, key: oidc-clients}
{{- if or $identity.clients.value $identity.clients.existingSecret }}
- variable: IDP_ADDITIONAL_CLIENTS
  secret: {{ include "muster.secretOf" (list . $identity.clients "identity-extras") | quote }}
  key: additional-oidc-clients
{{- end }}
{{- if or .Values.auth.trustedPeers .Values.auth.commandLineClient }}
- {variable: TRUSTED_PEERS, configMap: {{ $prefix }}-identity-config, key: trusted-peers}
{{- end }}
{{- if include "muster.roleBindings" . }}
- {variable: AUTH_CLUSTER_RBAC, secret: {{ $prefix }}-auth, key: cluster-role-bindings}
{{- end }}
{{- end }}
{{- end -}}

{{/*
The variables that are also files, which the kubelet updates in a running pod.
A release that joins another one leaves the root token to that one, unless it configures auth itself.
*/}}
{{- define "muster.variableFiles" -}}
{{- $names := list "LICENSE_KEY" "ENTERPRISE_SECRET" "AUTH_CLIENT_SECRET" "IDP_CONNECTORS" "IDP_ADDITIONAL_CLIENTS" -}}
{{- $setsToken := or (include "muster.hasAuth" .) (include "muster.awaitsLicense" .) -}}
{{- range .Values.extraEnv -}}
  {{- $names = without $names .name -}}
  {{- if eq .name "AUTH_ROOT_TOKEN" }}{{ $setsToken = false }}{{ end -}}
{{- end -}}
- secret: {{ include "muster.secretOf" (list . .Values.auth.rootToken "auth") | quote }}
  key: root-token
  {{- if $setsToken }}
  variable: AUTH_ROOT_TOKEN
  {{- end }}
{{- range include "muster.pachydermVariables" . | fromYamlArray }}
{{- if has .variable $names }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The content of the chart's own Secrets, by suffix and key. Empty keys and Secrets are not rendered. */}}
{{- define "muster.pachydermSecrets" -}}
license:
  enterprise-license-key: {{ include "muster.ownValue" .Values.license.key | quote }}
enterprise:
  enterprise-secret: {{ include "muster.ownValue" .Values.license.enterpriseSecret | quote }}
identity:
  upstream-idps: {{ include "muster.connectors" . | quote }}
identity-extras:
  additional-oidc-clients: {{ include "muster.ownValue" .Values.identity.clients | quote }}
setup:
  upstream-idps: {{ include "muster.ownValue" .Values.setup.connectors | quote }}
auth:
  root-token: {{ include "muster.ownValue" .Values.auth.rootToken | quote }}
  {{- if include "muster.hasAuth" . }}
  auth-config: {{ include "muster.authConfig" . | quote }}
  pachd-oauth-client-secret: {{ include "muster.ownValue" .Values.auth.clientSecret | quote }}
  cluster-role-bindings: {{ include "muster.roleBindings" . | quote }}
  {{- end }}
{{- end -}}

{{- define "muster.ownValue" -}}
{{- if and .value (not .existingSecret) -}}
{{ kindIs "string" .value | ternary .value (toYaml .value) }}
{{- end -}}
{{- end -}}

{{- define "muster.connectors" -}}
{{- if include "muster.usesMockConnector" . -}}
- {id: test, name: test, type: mockPassword, config: {username: admin, password: password}}
{{- else -}}
{{ include "muster.ownValue" .Values.identity.connectors }}
{{- end -}}
{{- end -}}

{{/* The Secret with the connectors of a new group, if there is one. */}}
{{- define "muster.setupSecret" -}}
{{- with .Values.setup.connectors -}}
{{ if or .value .existingSecret }}{{ include "muster.secretOf" (list $ . "setup") }}{{ end }}
{{- end -}}
{{- end -}}

{{- define "muster.setupRoles" -}}
{{- $roles := dict -}}
{{- range .Values.setup.adminGroups }}{{ $_ := set $roles (print "group:" (trimPrefix "group:" .)) (list "clusterAdmin") }}{{ end -}}
{{ with $roles }}{{ toJson . }}{{ end }}
{{- end -}}

{{- define "muster.roleBindings" -}}
{{- $bindings := .Values.auth.roleBindings -}}
{{- if kindIs "string" $bindings -}}
  {{- $bindings = fromYaml $bindings -}}
  {{- if hasKey $bindings "Error" }}{{ fail "the text in auth.roleBindings is not a map in YAML" }}{{ end -}}
{{- end -}}
{{- if include "muster.usesMockConnector" . -}}
  {{- $mock := dict "user:kilgore@kilgore.trout" (list "clusterAdmin") "allClusterUsers" (list "projectCreator") -}}
  {{- $bindings = merge (deepCopy $bindings) $mock -}}
{{- end -}}
{{ with $bindings }}{{ toYaml . }}{{ end }}
{{- end -}}

{{/* The host of a proxy for logins, which may have a port. */}}
{{- define "muster.loginHost" -}}
{{ .Values.ingress.enabled | ternary .Values.ingress.host .Values.identity.host }}
{{- end -}}

{{- define "muster.loginHostname" -}}
{{ regexReplaceAll ":[0-9]+$" (include "muster.loginHost" .) "" }}
{{- end -}}

{{/* The scheme of a proxy for logins. */}}
{{- define "muster.proxyScheme" -}}
{{ or .Values.identity.https .Values.ingress.tls.enabled .Values.sharedPort.tls.enabled | ternary "https" "http" }}
{{- end -}}

{{/* The scheme of the login and identity ports themselves. */}}
{{- define "muster.loginScheme" -}}
{{ and .Values.tls.enabled (not .Values.tls.plaintextLogin) | ternary "https" "http" }}
{{- end -}}

{{/* The URL of the proxy for logins; without one, that of a host and port. Takes a list: context, host and port. */}}
{{- define "muster.loginURL" -}}
{{- $context := first . -}}
{{- with include "muster.loginHost" $context -}}
{{ include "muster.proxyScheme" $context }}://{{ . }}
{{- else -}}
{{ include "muster.loginScheme" $context }}://{{ index . 1 }}:{{ last . }}
{{- end -}}
{{- end -}}

{{- define "muster.issuer" -}}
{{- $base := include "muster.loginURL" (list . (include "muster.serviceHost" .) .Values.service.ports.identity) -}}
{{ .Values.identity.issuer | default (printf "%s/dex" $base) }}
{{- end -}}

{{- define "muster.redirectURI" -}}
{{- $base := include "muster.loginURL" (list . "localhost" .Values.service.ports.login) -}}
{{ .Values.auth.redirectURI | default (printf "%s/authorization-code/callback" $base) }}
{{- end -}}

{{- define "muster.userAccessibleIssuer" -}}
{{- $host := .Values.auth.userAccessibleIssuerHost -}}
{{- if contains "://" $host -}}
{{ $host }}
{{- else if $host -}}
{{- $schemes := list (include "muster.proxyScheme" .) (include "muster.loginScheme" .) -}}
{{ has "https" $schemes | ternary "https" "http" }}://{{ $host }}
{{- else -}}
{{ include "muster.loginURL" (list . "localhost" .Values.service.ports.identity) }}
{{- end -}}
{{- end -}}

{{- define "muster.authConfig" -}}
client_id: {{ .Values.auth.clientID | quote }}
issuer: {{ include "muster.issuer" . | quote }}
redirect_uri: {{ include "muster.redirectURI" . | quote }}
scopes: [email, profile, groups, openid]
localhost_issuer: {{ .Values.auth.localhostIssuer }}
user_accessible_issuer_host: {{ include "muster.userAccessibleIssuer" . | quote }}
{{- end -}}

{{- define "muster.identityConfig" -}}
identity-config: |
  issuer: {{ include "muster.issuer" . | quote }}
  id_token_expiry: {{ .Values.identity.idTokenExpiry | quote }}
  rotation_token_expiry: {{ .Values.identity.rotationTokenExpiry | quote }}
oidc-clients: |
  - id: {{ .Values.auth.clientID | quote }}
    name: {{ .Values.auth.clientID | quote }}
    redirect_uris: [{{ include "muster.redirectURI" . | quote }}]
{{- $peers := .Values.auth.trustedPeers }}
{{- if .Values.auth.commandLineClient }}
  - {id: muster-cli, name: Muster command line, public: true, device_flow: true}
  {{- $peers = append $peers "muster-cli" | uniq }}
{{- end }}
trusted-peers: {{ toJson $peers | quote }}
{{- end -}}

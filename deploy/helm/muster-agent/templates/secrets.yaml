{{- if .Values.credentials.enrollmentToken }}
{{- $namespace := .Release.Namespace }}
{{- $name := include "muster-agent.secret" . }}
{{- $caName := printf "%s-ca" .Values.fullnameOverride }}
{{- /* Pachyderm's next upgrade deletes its root token, so a chart that cannot copy it must stop. */}}
{{- $pachd := lookup "apps/v1" "Deployment" $namespace "pachd" }}
{{- if not $pachd }}
  {{- fail (printf "the namespace %s has no Deployment pachd: check the context and the namespace, and install Pachyderm first; with Argo CD or helm template, use credentials.existingSecret" $namespace) }}
{{- end }}
{{- $pod := $pachd.spec.template.spec }}

{{- range $pod.volumes }}
  {{- if and $.Values.server.caCert (eq .name "pachd-tls-cert") (not (has .secret.secretName (list $caName "muster-ca" $.Values.pachd.tlsSecret))) }}
    {{- fail (printf "pachd would lose its certificate: repeat muster cluster enroll with --pachd-tls-secret %s" .secret.secretName) }}
  {{- end }}
{{- end }}

{{- /* Only a pachd that is a member of an enterprise server runs without the database dex. The bundled Postgres has it. */}}
{{- if not (or .Values.pachd.hasDexDatabase (lookup "v1" "Service" $namespace "postgres")) }}
  {{- range $pod.containers }}
    {{- range .env }}
      {{- if eq .name "ENTERPRISE_MEMBER" }}
        {{- fail "pachd will need the database dex: run `CREATE DATABASE dex OWNER PACHD_USER` in its Postgres, and repeat this command with --set pachd.hasDexDatabase=true" }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $earlier := lookup "v1" "Secret" $namespace $name | default (lookup "v1" "Secret" $namespace .Values.credentials.existingSecret) | dig "data" dict }}
{{- $ofPachd := "" }}
{{- range $pod.containers }}
  {{- range .env }}
    {{- if and (eq .name "AUTH_ROOT_TOKEN") (.valueFrom).secretKeyRef }}
      {{- $ofPachd = lookup "v1" "Secret" $namespace .valueFrom.secretKeyRef.name | dig "data" .valueFrom.secretKeyRef.key "" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $rootToken := coalesce (.Values.credentials.rootToken | default "" | b64enc) $ofPachd (get $earlier "root-token") (randAlphaNum 40 | b64enc) }}
{{- /* A wrong rootToken must not replace the only copy of the right one. */}}
{{- $replaced := without (list $ofPachd (get $earlier "root-token") (get $earlier "replaced-root-token")) "" $rootToken | first }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $name }}
  namespace: {{ quote $namespace }}
  annotations: {helm.sh/resource-policy: keep}
data:
  enrollment-token: {{ .Values.credentials.enrollmentToken | b64enc | quote }}
  root-token: {{ quote $rootToken }}
  {{- with $replaced }}
  replaced-root-token: {{ quote . }}
  {{- end }}
  OAUTH_CLIENT_SECRET: {{ get $earlier "OAUTH_CLIENT_SECRET" | default (randAlphaNum 40 | b64enc) | quote }}
  {{- with .Values.server.caCert }}
  ca.crt: {{ b64enc . | quote }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $caName }}
  namespace: {{ quote $namespace }}
  annotations: {helm.sh/resource-policy: keep}
data:
  ca.crt: {{ b64enc . | quote }}
  # Console 2.7 mounts this file. Without a key, pachd ignores it.
  tls.crt: {{ b64enc . | quote }}
  {{- end }}
{{- else if or .Values.credentials.rootToken .Values.server.caCert }}
  {{- fail "credentials.rootToken and server.caCert need credentials.enrollmentToken" }}
{{- end }}

{{/* The settings of `muster serve` by name, as YAML. Empty ones are not rendered. */}}
{{- define "muster.settings" -}}
data: /var/lib/muster/data
{{- $anywhere := .Values.ipv6 | ternary "[::]" "0.0.0.0" }}
grpc-listen: "{{ $anywhere }}:1650"
ops-listen: "{{ $anywhere }}:1656"
login-listen: "{{ $anywhere }}:1657"
identity-listen: "{{ $anywhere }}:1658"
peer-listen: "{{ $anywhere }}:31659"
peer-address: $(MUSTER_NAME).{{ include "muster.peerDomainInPod" . }}:31659
own-address: {{ include "muster.addressInPod" . }}
trusted-proxy: {{ toJson .Values.trustedProxies }}
log-format: json
region: {{ .Values.region | quote }}
zone: {{ .Values.zone | quote }}
role: {{ .Values.role | quote }}
deployment-id: {{ .Values.deploymentID | quote }}

{{- if .Values.image.repository }}
agent-image: {{ include "muster.image" . | quote }}
{{- end }}
no-console: {{ not .Values.webConsole.enabled }}
console-url: {{ .Values.webConsole.url | quote }}
no-json-api: {{ not .Values.jsonAPI.enabled }}

auto-join: {{ .Values.group.joinAddress | default (include "muster.addressInPod" .) | quote }}
{{- if include "muster.joinsWithOwnCA" . }}
join-ca: /etc/muster/tls/ca.crt
{{- end }}
auto-join-token-file: /etc/muster/keys/join-token
bootstrap-token-file: /etc/muster/keys/bootstrap-token
# A StatefulSet runs at most one pod of each name, so the previous one does not return.
replace-after: 10s
shutdown-wait: {{ include "muster.shutdownWait" . | quote }}
defer-finalization: {{ .Values.upgrade.deferFinalization }}

data-key-file: /etc/muster/keys/data-key
{{- if .Values.previousDataKey }}
previous-data-key-file: /etc/muster/keys/previous-data-key
{{- end }}
peer-ca: /etc/muster/peer-tls/ca.crt
peer-cert: /etc/muster/peer-tls/tls.crt
peer-key: /etc/muster/peer-tls/tls.key
{{- if .Values.tls.enabled }}
tls-cert: /etc/muster/tls/tls.crt
tls-key: /etc/muster/tls/tls.key
plaintext-login: {{ .Values.tls.plaintextLogin }}
{{- end }}
{{- if include "muster.hasSharedPort" . }}
shared-listen: "{{ $anywhere }}:31660"
{{- end }}
{{- if include "muster.hasSharedTLS" . }}
shared-tls-cert: /etc/muster/shared-tls/tls.crt
shared-tls-key: /etc/muster/shared-tls/tls.key
{{- end }}
insecure: {{ or (not .Values.tls.enabled) (ne (include "muster.hasSharedPort" .) (include "muster.hasSharedTLS" .)) }}

variable-file:
{{- range include "muster.variableFiles" . | fromYamlArray }}
{{- if .variable }}
  - {{ .variable }}=/etc/muster/variables/{{ .key }}/{{ .key }}
{{- end }}
{{- end }}
setup-roles: {{ include "muster.setupRoles" . | quote }}
{{- if include "muster.setupSecret" . }}
setup-connectors-file: /etc/muster/setup/upstream-idps
{{- end }}
license-public-key:
{{- range $index, $_ := .Values.license.publicKeys }}
  - /etc/muster/trust/authority-{{ $index }}.pub
{{- end }}
{{- if .Values.license.publicKeySecret }}
  - /etc/muster/license-authority/authority.pub
{{- end }}
{{- if .Values.identity.caCertificates }}
issuer-ca: /etc/muster/trust/issuer-ca.crt
{{- end }}
{{- if include "muster.usesMockConnector" . }}
allow-mock-connectors: true
{{- end }}

{{- with and .Values.backup.to (.Values.backup.schedule | default "@hourly") }}
backup-schedule: {{ print (and $.Values.backup.timeZone (printf "CRON_TZ=%s " $.Values.backup.timeZone)) . | quote }}
{{- end }}
backup-to: {{ .Values.backup.to | quote }}
{{- if not (kindIs "invalid" .Values.backup.keep) }}
backup-keep: {{ .Values.backup.keep | int | quote }}
{{- end }}
backup-max-age: {{ .Values.backup.maxAge | quote }}
{{- if not (kindIs "invalid" .Values.backup.keepDaily) }}
backup-keep-daily: {{ .Values.backup.keepDaily | int | quote }}
{{- end }}
{{- if not (kindIs "invalid" .Values.backup.keepWeekly) }}
backup-keep-weekly: {{ .Values.backup.keepWeekly | int | quote }}
{{- end }}
{{- if include "muster.usesBackupKey" . }}
backup-key-file:
  - /etc/muster/backup-keys/backup-key
  {{- if .Values.backup.encryption.previousKey }}
  - /etc/muster/backup-keys/previous-backup-key
  {{- end }}
{{- end }}
{{- /* While no pod is ready, a StatefulSet replaces only the last one. That one restores, and the others join it. */}}
restore: {{ .Values.restore.backup | quote }}
restore-from: {{ .Values.restore.from | quote }}
{{- if .Values.restore.dropTokens }}
drop-tokens: true
{{- end }}
{{- if .Values.restore.resetClock }}
reset-clock: true
{{- end }}
{{- if .Values.restore.lostDataKey }}
lost-data-key: true
{{- end }}
{{- end -}}

{{/* Variables that are not settings, as YAML. Empty ones are not rendered. */}}
{{- define "muster.standardVariables" -}}
# These let `kubectl exec` run commands against the pod's own replica.
MUSTER_ADDRESS: {{ .Values.tls.enabled | ternary "grpcs" "grpc" }}://127.0.0.1:1650
MUSTER_TOKEN_FILE: /etc/muster/variables/root-token/root-token
{{- if .Values.tls.enabled }}
MUSTER_SERVER_CERT: /etc/muster/tls/tls.crt
{{- end }}
{{- with .Values.backup.s3 }}
AWS_ENDPOINT_URL: {{ .endpoint | quote }}
AWS_ALLOW_HTTP: {{ hasPrefix "http://" .endpoint }}
AWS_REGION: {{ .region | quote }}
{{- end }}
{{- with .Values.backup.azure }}
AZURE_STORAGE_ACCOUNT_NAME: {{ .account | quote }}
AZURE_STORAGE_ENDPOINT: {{ .endpoint | quote }}
{{- end }}
{{- with .Values.outboundProxy }}
http_proxy: {{ .url | quote }}
https_proxy: {{ .url | quote }}
no_proxy: {{ .exceptions | quote }}
{{- end }}
{{- if and .Values.tls.enabled .Values.tls.trustForOutbound }}
SSL_CERT_FILE: /etc/ssl/certs/ca-certificates.crt
SSL_CERT_DIR: /etc/muster/tls
{{- end }}
{{- end -}}

{{/* The environment of a replica. */}}
{{- define "muster.environment" -}}
- name: MUSTER_NAME
  valueFrom:
    fieldRef: {fieldPath: metadata.name}
- name: MUSTER_POD_UID
  valueFrom:
    fieldRef: {fieldPath: metadata.uid}
{{ include "muster.namespaceVariable" . }}
{{- $variables := dict }}
{{- range $name, $value := include "muster.standardVariables" . | fromYaml }}
  {{- if $value }}{{ $_ := set $variables $name $value }}{{ end }}
{{- end }}
{{- range $name, $value := include "muster.settings" . | fromYaml }}
  {{- if $value }}{{ $_ := set $variables (include "muster.variableName" $name) $value }}{{ end }}
{{- end }}
{{- range $name, $value := .Values.settings }}
  {{- $_ := set $variables (include "muster.variableName" $name) $value }}
{{- end }}
{{- /* Server-side apply, which Helm 4 uses, rejects a name that appears twice. */}}
{{- $replaced := list }}
{{- range .Values.extraEnv }}{{ $replaced = append $replaced .name }}{{ $_ := unset $variables .name }}{{ end }}
{{- if not (or (hasKey $variables "MUSTER_NODE") (has "MUSTER_NODE" $replaced)) }}
- name: MUSTER_NODE
  valueFrom:
    fieldRef: {fieldPath: spec.nodeName}
{{- end }}
{{- range $name, $value := $variables }}
- name: {{ $name }}
  {{- if kindIs "slice" $value }}
  value: {{ join "," $value | quote }}
  {{- else if kindIs "string" $value }}
  value: {{ quote $value }}
  {{- else }}
  value: {{ toJson $value | quote }}
  {{- end }}
{{- end }}
{{- range include "muster.pachydermVariables" . | fromYamlArray }}
{{- if has .variable $replaced }}{{ continue }}{{ end }}
- name: {{ .variable }}
  {{- if .value }}
  value: {{ quote .value }}
  {{- else if .configMap }}
  valueFrom:
    configMapKeyRef: {name: {{ quote .configMap }}, key: {{ .key }}}
  {{- else }}
  valueFrom:
    secretKeyRef: {name: {{ quote .secret }}, key: {{ .key }}}
  {{- end }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "muster.variableName" -}}
MUSTER_{{ replace "-" "_" . | upper }}
{{- end -}}

{{- define "muster-agent.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "muster-agent.metadata" -}}
name: {{ quote .Values.fullnameOverride }}
namespace: {{ quote .Release.Namespace }}
labels:
  {{- include "muster-agent.selectorLabels" . | nindent 2 }}
  app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Without a repository, it is the full name under which nodes store a loaded image `muster`, and is never pulled. */}}
{{- define "muster-agent.image" -}}
{{- with .Values.image -}}
{{ .repository | default "docker.io/library/muster" }}
{{- if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end -}}

{{/* The variables for the agent's credentials and the cluster's URL. With --reuse-values, `enrollment` can be absent. */}}
{{- define "muster-agent.credentials" -}}
{{- $enrollment := .Values.enrollment | default dict -}}
{{- if or $enrollment.id $enrollment.url .Values.server.address }}
- {name: ENTERPRISE_SERVER_ADDRESS, value: {{ required "an enrollment needs server.address" .Values.server.address | quote }}}
- {name: MUSTER_AGENT_ID, value: {{ required "an enrollment needs enrollment.id" $enrollment.id | quote }}}
- {name: MUSTER_AGENT_URL, value: {{ required "an enrollment needs enrollment.url" $enrollment.url | quote }}}
{{- if and .Values.url (ne .Values.url $enrollment.url) }}
  {{- fail "url differs from enrollment.url, which the agent probes: remove url" }}
{{- end }}
- {name: MUSTER_AGENT_ENROLLMENT_TOKEN_FILE, value: /etc/muster-agent/enrollment-token}
- {name: MUSTER_AGENT_ROOT_TOKEN_FILE, value: /etc/muster-agent/root-token}
{{- with $enrollment.redirect }}
- {name: MUSTER_AGENT_REDIRECT, value: {{ quote . }}}
{{- end }}
{{- if $enrollment.console }}
- {name: MUSTER_AGENT_CONSOLE_SECRET_FILE, value: /etc/muster-agent/OAUTH_CLIENT_SECRET}
{{- with $enrollment.consoleRedirect }}
- {name: MUSTER_AGENT_CONSOLE_REDIRECT, value: {{ quote . }}}
{{- end }}
{{- end }}
{{- if $enrollment.replaceLogin }}
- {name: MUSTER_AGENT_REPLACE_LOGIN, value: "true"}
{{- end }}
{{- else }}
- {name: MUSTER_AGENT_CREDENTIALS, value: /etc/muster-agent/credentials.json}
{{- with .Values.url }}
- {name: MUSTER_AGENT_URL, value: {{ quote . }}}
{{- end }}
{{- end }}
{{- end -}}

{{/* The Secret with the agent's credentials. */}}
{{- define "muster-agent.secret" -}}
{{ if .Values.credentials.enrollmentToken }}{{ .Values.fullnameOverride }}-enrollment{{ else }}{{ .Values.credentials.existingSecret }}{{ end }}
{{- end -}}

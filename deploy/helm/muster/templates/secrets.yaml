{{- include "muster.resolveValues" . -}}
{{- range $suffix, $keys := include "muster.pachydermSecrets" . | fromYaml }}
{{- if values $keys | compact }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "muster.metadata" (list $ (printf "%s-%s" (include "muster.pachydermPrefix" $) $suffix)) | nindent 2 }}
data:
  {{- range $key, $value := $keys }}
  {{- if $value }}
  {{ $key }}: {{ b64enc $value | quote }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
{{- if and .Values.tls.enabled .Values.tls.certificate }}
---
# Not of the type kubernetes.io/tls: it may replace the Secret of Pachyderm's chart, and a type is immutable.
apiVersion: v1
kind: Secret
metadata:
  {{- include "muster.metadata" (list . (include "muster.tlsSecret" .)) | nindent 2 }}
data:
  tls.crt: {{ b64enc .Values.tls.certificate | quote }}
  tls.key: {{ b64enc .Values.tls.key | quote }}
{{- end }}

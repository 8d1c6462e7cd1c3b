{{- include "muster.resolveValues" . -}}
{{- range .Values.extraObjects }}
---
{{- /* A map is no template, because objects such as an ExternalSecret have templates of their own. */}}
{{ if kindIs "string" . }}{{ tpl . $ }}{{ else }}{{ toYaml . }}{{ end }}
{{- end }}

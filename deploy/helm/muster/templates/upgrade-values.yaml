{{- include "muster.resolveValues" . -}}
{{- $data := include "muster.checkedData" . | fromYaml -}}
{{- if and .Values.upgrade.check $data -}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-weight" "-1" -}}
{{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" -}}
# The check reads the new values here, because the upgrade has not changed the Secrets and ConfigMaps of the pods yet.
apiVersion: v1
kind: Secret
metadata:
  {{- include "muster.metadata" (list . (printf "%s-upgrade-check" (include "muster.name" .)) dict $hook) | nindent 2 }}
data:
  {{- range $key, $value := $data }}
  {{ $key }}: {{ b64enc $value | quote }}
  {{- end }}
{{- end }}

{{- include "muster.resolveValues" . -}}
{{- if include "muster.createsServiceAccount" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "muster.metadata" (list . (include "muster.serviceAccountName" .) dict .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}

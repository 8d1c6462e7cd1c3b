{{- include "muster.resolveValues" . -}}
{{- if .Values.upgrade.check -}}
{{- $name := include "muster.name" . -}}
{{- $arguments := list "upgrade" "prepare" "--statefulset" $name "--replicas" (toString .Values.replicas) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "muster.metadata" (list . (printf "%s-upgrade-check" $name)) | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    # After a failure, the Job is kept for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "muster.releaseLabels" . | nindent 8 }}
        app.kubernetes.io/component: upgrade-check
    spec:
      {{- include "muster.commandPod" (list . (concat $arguments (list "--timeout" .Values.upgrade.timeout))) | nindent 6 }}
{{- end }}

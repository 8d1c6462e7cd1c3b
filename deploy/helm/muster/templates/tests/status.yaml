{{- include "muster.resolveValues" . -}}
{{- $voters := include "muster.onlyJoins" . | empty | ternary .Values.resolved.voters 1 -}}
apiVersion: v1
kind: Pod
metadata:
  {{- $labels := merge (dict "app.kubernetes.io/component" "test") .Values.hooks.podLabels }}
  {{- $hook := merge (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") .Values.hooks.podAnnotations }}
  {{- include "muster.metadata" (list . (printf "%s-test" (include "muster.name" .)) $labels $hook) | nindent 2 }}
spec:
  {{- include "muster.commandPod" (list . dict dict (list "status" "--wait" "4m" "--voters" (toString $voters))) | nindent 2 }}

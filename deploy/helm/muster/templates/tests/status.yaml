{{- include "muster.resolveValues" . -}}
{{- $voters := .Values.group.joinAddress | empty | ternary .Values.replicas 1 -}}
apiVersion: v1
kind: Pod
metadata:
  {{- $component := dict "app.kubernetes.io/component" "test" }}
  {{- include "muster.metadata" (list . (printf "%s-test" (include "muster.name" .)) $component) | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "muster.commandPod" (list . (list "status" "--wait" "4m" "--voters" (toString $voters))) | nindent 2 }}

{{- include "muster.resolveValues" . -}}
{{- if .Values.upgrade.check -}}
{{- $name := include "muster.name" . -}}
{{- $arguments := list "upgrade" "prepare" "--statefulset" $name "--replicas" (toString .Values.replicas) -}}
{{- $variables := dict "MUSTER_POD_REVISION" (include "muster.podRevision" .) -}}
{{- $_ := set $variables "MUSTER_UPGRADE_CHECK_VALUES" (include "muster.knowsAllSettings" .) -}}
{{- $_ := set $variables "MUSTER_UPGRADE_PARTITION" .Values.upgrade.partition -}}
{{- $_ := set $variables "MUSTER_UPGRADE_HAS_GUARD" .Values.upgrade.guard -}}
{{- if .Values.upgrade.acceptLockouts }}{{ $_ := set $variables "MUSTER_UPGRADE_ACCEPT_LOCKOUTS" true }}{{ end -}}
{{- $newValues := dict "env" (include "muster.checkedEnvironment" . | fromYamlArray) "secret" (printf "%s-upgrade-check" $name) -}}
{{- $_ := merge $newValues (include "muster.checkedVolumes" . | fromYaml) -}}
{{- /* After a failure, the Job is kept for its log. helm.sh/hook-output-log-policy would crash Flux's helm-controller 1.6. */ -}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" -}}
{{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "muster.metadata" (list . (printf "%s-upgrade-check" $name) dict $hook) | nindent 2 }}
spec:
  backoffLimit: 0
  # Argo CD would wait for ever for a pod that cannot start. The check itself may use its time limit twice.
  activeDeadlineSeconds: {{ add 600 (mul 2 (include "muster.seconds" .Values.upgrade.timeout)) }}
  template:
    metadata:
      {{- $labels := set (include "muster.readyLabels" . | fromYaml) "app.kubernetes.io/component" "upgrade-check" }}
      {{- include "muster.labelsAndAnnotations" (list . (merge $labels .Values.hooks.podLabels) .Values.hooks.podAnnotations) | nindent 6 }}
    spec:
      {{- include "muster.commandPod" (list . $variables $newValues (concat $arguments (list "--timeout" .Values.upgrade.timeout))) | nindent 6 }}
{{- end }}

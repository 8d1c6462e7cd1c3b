{{- include "muster.resolveValues" . -}}
{{- $name := include "muster.name" . -}}
{{- $requiresOwnNodes := include "muster.requiresOwnNodes" . -}}
{{- $choices := dict "muster/namespace-source" (include "muster.namespaceSource" .) -}}
{{- if $requiresOwnNodes }}{{ $_ := set $choices "muster/required-nodes" (toString .Values.replicas) }}{{ end -}}
{{- with include "muster.suspendedNodeCount" . }}{{ $_ := set $choices "muster/required-nodes" . }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "muster.metadata" (list . $name dict $choices) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No replica is ready before all initial ones have started.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: {{ .Values.upgrade.partition }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "muster.selectorLabels" . | nindent 6 }}
  template:
    {{- include "muster.podTemplate" (list . (include "muster.podRevision" .)) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- /* Without the common ones, because this template is immutable. */}}
        {{- range $field := list "labels" "annotations" }}
        {{- with get $.Values.persistence $field }}
        {{ $field }}: {{ toJson . }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}

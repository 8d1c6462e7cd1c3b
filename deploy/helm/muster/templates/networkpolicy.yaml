{{- include "muster.resolveValues" . -}}
{{- $policy := .Values.networkPolicy -}}
{{- if $policy.enabled -}}
{{- $replicas := dict "podSelector" (dict "matchLabels" (include "muster.selectorLabels" . | fromYaml)) -}}
{{- $replicas = prepend $policy.peers $replicas -}}
{{- /* Includes the pods of helm test and helm upgrade. */ -}}
{{- $release := dict "podSelector" (dict "matchLabels" (include "muster.releaseLabels" . | fromYaml)) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "muster.metadata" (list . (include "muster.name" .)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "muster.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress{{ if $policy.egress.enabled }}, Egress{{ end }}]
  ingress:
    - ports: [{port: 31659}]
      {{- /* The chart cannot know the addresses of other regions. The port still requires a peer certificate. */}}
      {{- if or $policy.peers (not .Values.group.regions) }}
      from: {{- toYaml $replicas | nindent 8 }}
      {{- end }}
    - ports: [{port: 1650}, {port: 1657}, {port: 1658}{{ if include "muster.hasSharedPort" . }}, {port: 31660}{{ end }}]
      {{- with $policy.clients }}
      from: {{- concat (list $release) $policy.peers . | toYaml | nindent 8 }}
      {{- end }}
    - ports: [{port: 1656}]
      {{- with $policy.monitoring }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- if $policy.egress.enabled }}
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - to: {{- toYaml $replicas | nindent 8 }}
    {{- with $policy.egress.rules }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}

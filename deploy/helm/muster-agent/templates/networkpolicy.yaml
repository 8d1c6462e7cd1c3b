{{- if .Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "muster-agent.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "muster-agent.selectorLabels" . | nindent 6 }}
  # The probes of the kubelet are always allowed.
  policyTypes: [Ingress]
{{- end }}

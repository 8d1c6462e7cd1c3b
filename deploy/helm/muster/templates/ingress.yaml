{{- include "muster.resolveValues" . -}}
{{- $ingress := .Values.ingress -}}
{{- if and $ingress.enabled (not .Values.sideBySide) -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "muster.metadata" (list . ($ingress.name | default (include "muster.name" .)) dict $ingress.annotations) | nindent 2 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if $ingress.tls.enabled }}
  tls:
    - hosts: [{{ quote $ingress.host }}]
      {{- with $ingress.tls.secretName }}
      secretName: {{ quote . }}
      {{- end }}
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          {{- if include "muster.hasSharedPort" . }}
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ .Values.sharedPort.service.name }}
                port: {name: {{ include "muster.sharedScheme" . }}-port}
          {{- else }}
          {{- $names := dict "identity" "identity-port" "login" "oidc-port" }}
          {{- range $path, $port := include "muster.loginPaths" $ingress | fromYaml }}
          - path: {{ $path }}
            pathType: Prefix
            backend:
              service:
                name: {{ include "muster.serviceName" $ }}
                port: {name: {{ get $names $port }}}
          {{- end }}
          {{- end }}
{{- end }}

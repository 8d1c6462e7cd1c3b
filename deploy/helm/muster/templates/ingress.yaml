{{- include "muster.resolveValues" . -}}
{{- $ingress := .Values.ingress -}}
{{- if and $ingress.enabled (not .Values.sideBySide) -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "muster.metadata" (list . (include "muster.name" .)) | nindent 2 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if $ingress.tls.enabled }}
  tls:
    - hosts: [{{ quote $ingress.host }}]
      secretName: {{ required "ingress.tls.enabled needs ingress.tls.secretName" $ingress.tls.secretName | quote }}
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          {{- $ports := dict "/dex" "identity-port" "/authorization-code/callback" "oidc-port" }}
          {{- if $ingress.webConsole }}{{ $_ := set $ports "/console" "oidc-port" }}{{ end }}
          {{- if $ingress.jsonAPI }}{{ $_ := set $ports "/api" "oidc-port" }}{{ end }}
          {{- range $path, $port := $ports }}
          - path: {{ $path }}
            pathType: Prefix
            backend:
              service:
                name: {{ include "muster.serviceName" $ }}
                port: {name: {{ $port }}}
          {{- end }}
{{- end }}

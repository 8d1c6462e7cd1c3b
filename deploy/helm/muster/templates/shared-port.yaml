{{- include "muster.resolveValues" . -}}
{{- if include "muster.hasSharedPort" . -}}
{{- $tls := .Values.sharedPort.tls -}}
{{- $service := deepCopy .Values.sharedPort.service -}}
{{- $_ := set $service "externalTrafficPolicy" (include "muster.sharedTrafficPolicy" .) -}}
{{- $labels := merge (dict "app" $service.name "suite" "pachyderm") $service.labels -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "muster.metadata" (list . $service.name $labels $service.annotations) | nindent 2 }}
spec:
  {{- include "muster.serviceFields" (set $service "ipFamilyPolicy" .Values.service.ipFamilyPolicy) | nindent 2 }}
  selector:
    {{- include "muster.selectorLabels" . | nindent 4 }}
    {{- /* When Helm takes over the Service of Pachyderm's proxy, it keeps the keys that are not replaced. */}}
    {{- include "muster.pachydermLabels" . | nindent 4 }}
  ports:
    {{- $names := dict "http" "http-port" "https" "https-port" "api" "grpc-direct" "login" "oidc-direct" }}
    {{- $names = merge $names (dict "identity" "identity-direct") }}
    {{- range $key := list "http" "https" "api" "login" "identity" }}
    {{- $port := get $service.ports $key }}
    {{- if and $port (or $tls.enabled (ne $key "https")) }}
    - name: {{ get $names $key }}
      protocol: TCP
      port: {{ $port }}
      targetPort: shared
      {{- if and (eq $key "http") (not $tls.enabled) (or $.Values.ingress.enabled $.Values.gateway.enabled) }}
      appProtocol: kubernetes.io/h2c
      {{- end }}
      {{- if eq $service.type "NodePort" }}
      nodePort: {{ get $service.nodePorts $key | default $port }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- if and $tls.enabled $tls.certificate }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "muster.metadata" (list . $tls.secretName) | nindent 2 }}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $tls.certificate | quote }}
  tls.key: {{ b64enc $tls.key | quote }}
{{- end }}
{{- end }}

{{- include "muster.resolveValues" . -}}
{{- $gateway := .Values.gateway -}}
{{- if and $gateway.enabled (not .Values.sideBySide) -}}
{{- $version := "gateway.networking.k8s.io/v1" -}}
{{- include "muster.requireAPI" (list . $version "gateway.enabled") -}}
{{- $metadata := include "muster.metadata" (list . (include "muster.name" .) dict $gateway.annotations) -}}
{{- /* With the defaults of the API, which Argo CD would otherwise show as differences. */ -}}
{{- $backend := dict "group" "" "kind" "Service" "name" (include "muster.serviceName" .) "weight" 1 -}}
{{- with include "muster.loginHostname" . }}
---
apiVersion: {{ $version }}
kind: HTTPRoute
metadata:
  {{- $metadata | nindent 2 }}
spec:
  parentRefs: {{ toJson $gateway.parentRefs }}
  hostnames: [{{ quote . }}]
  rules:
    {{- range $path, $port := include "muster.loginPaths" $gateway | fromYaml }}
    - matches: [{path: {type: PathPrefix, value: {{ $path }}}}]
      backendRefs: [{{ set $backend "port" (get $.Values.service.ports $port) | toJson }}]
    {{- end }}
{{- end }}
{{- with $gateway.grpc.host }}
{{- if and $.Values.tls.enabled (not ($.Capabilities.APIVersions.Has (printf "%s/TLSRoute" $version))) }}
  {{- $version = "gateway.networking.k8s.io/v1alpha2" }}
  {{- include "muster.requireAPI" (list $ $version "the TLSRoute of gateway.grpc.host") }}
{{- end }}
---
apiVersion: {{ $version }}
kind: {{ $.Values.tls.enabled | ternary "TLSRoute" "GRPCRoute" }}
metadata:
  {{- $metadata | nindent 2 }}
spec:
  parentRefs: {{ $gateway.grpc.parentRefs | default $gateway.parentRefs | toJson }}
  hostnames: [{{ quote . }}]
  rules:
    - backendRefs: [{{ set $backend "port" $.Values.service.ports.api | toJson }}]
{{- end }}
{{- end }}

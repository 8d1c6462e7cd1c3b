{{- include "muster.resolveValues" . -}}
{{- $gateway := .Values.gateway -}}
{{- if and $gateway.enabled (not .Values.sideBySide) -}}
{{- include "muster.requireAPI" (list . "gateway.networking.k8s.io/v1" "gateway.enabled") -}}
{{- $name := include "muster.name" . -}}
{{- $routes := list -}}
{{- with include "muster.loginHostname" . -}}
  {{- $route := dict "kind" "HTTPRoute" "name" $name "host" . "service" (include "muster.serviceName" $) "ports" dict -}}
  {{- if include "muster.hasSharedPort" $ -}}
    {{- $_ := set $route "service" $.Values.sharedPort.service.name -}}
    {{- $_ := set $route.ports "/" (include "muster.sharedServicePort" $ | int) -}}
    {{- if $.Values.sharedPort.tls.enabled -}}
      {{- $_ := mergeOverwrite $route (dict "kind" "TLSRoute" "name" (printf "%s-shared" $name)) -}}
    {{- end -}}
  {{- else -}}
    {{- range $path, $port := include "muster.loginPaths" $gateway | fromYaml -}}
      {{- $_ := set $route.ports $path (get $.Values.service.ports $port) -}}
    {{- end -}}
  {{- end -}}
  {{- $routes = append $routes $route -}}
{{- end -}}
{{- with $gateway.grpc.host -}}
  {{- $route := dict "kind" ($.Values.tls.enabled | ternary "TLSRoute" "GRPCRoute") "name" $name "host" . -}}
  {{- $route = merge $route (dict "service" (include "muster.serviceName" $) "ports" (dict "/" $.Values.service.ports.api)) -}}
  {{- $routes = append $routes (set $route "parentRefs" $gateway.grpc.parentRefs) -}}
{{- end -}}
{{- range $route := $routes }}
{{- $version := "gateway.networking.k8s.io/v1" }}
{{- if and (eq .kind "TLSRoute") (not ($.Capabilities.APIVersions.Has (printf "%s/TLSRoute" $version))) }}
  {{- $version = "gateway.networking.k8s.io/v1alpha2" }}
  {{- include "muster.requireAPI" (list $ $version (printf "the TLSRoute for %s" .host)) }}
{{- end }}
---
apiVersion: {{ $version }}
kind: {{ .kind }}
metadata:
  {{- include "muster.metadata" (list $ .name dict $gateway.annotations) | nindent 2 }}
spec:
  {{- /* With the defaults of the API, here and below, which Argo CD would otherwise show as differences. */}}
  parentRefs:
    {{- range .parentRefs | default $gateway.parentRefs }}
    {{- if not (or .sectionName .port (eq $route.kind "TLSRoute")) }}
      {{- fail (printf "the Gateway %s would also serve Muster on its plaintext listeners: name its HTTPS listener with sectionName or port in parentRefs" .name) }}
    {{- end }}
    - {{ mergeOverwrite (dict "group" "gateway.networking.k8s.io" "kind" "Gateway") . | toJson }}
    {{- end }}
  hostnames: [{{ quote .host }}]
  rules:
    {{- range $path, $port := .ports }}
    - backendRefs: [{group: "", kind: Service, name: {{ quote $route.service }}, port: {{ $port }}, weight: 1}]
      {{- if eq $route.kind "HTTPRoute" }}
      matches: [{path: {type: PathPrefix, value: {{ $path }}}}]
      {{- /* A login or a watch has no response for minutes, and Envoy's default is 15 seconds. */}}
      timeouts: {request: 0s}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}

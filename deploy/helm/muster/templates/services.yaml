{{- include "muster.resolveValues" . -}}
{{- $name := include "muster.name" . -}}
{{- $service := .Values.service -}}
{{- $type := .Values.sideBySide | ternary "ClusterIP" $service.type -}}
{{- $labels := merge (include "muster.pachydermLabels" . | fromYaml) $service.labels -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "muster.metadata" (list . (include "muster.serviceName" .) $labels $service.annotations) | nindent 2 }}
spec:
  {{- include "muster.serviceFields" (set (deepCopy $service) "type" $type) | nindent 2 }}
  {{- if and $service.trafficDistribution (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
  {{- /* Both mean the same. Older API servers reject PreferSameZone. */}}
  trafficDistribution: {{ semverCompare ">=1.34.0-0" .Capabilities.KubeVersion.Version | ternary $service.trafficDistribution "PreferClose" }}
  {{- end }}
  selector:
    {{- include "muster.selectorLabels" . | nindent 4 }}
  ports:
    {{- $names := dict "api" "api-grpc-port" "login" "oidc-port" "identity" "identity-port" }}
    {{- range list "api" "login" "identity" }}
    - name: {{ get $names . }}
      protocol: TCP
      port: {{ get $service.ports . }}
      targetPort: {{ get $names . }}
      {{- if and (eq . "api") $.Values.gateway.enabled $.Values.gateway.grpc.host (not $.Values.tls.enabled) }}
      appProtocol: kubernetes.io/h2c
      {{- end }}
      {{- if eq $type "NodePort" }}
      nodePort: {{ get $service.ports . }}
      {{- end }}
    {{- end }}
---
# The names of the pods. Replicas must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "muster.metadata" (list . (printf "%s-peers" $name)) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "muster.selectorLabels" . | nindent 4 }}
  ports:
    - {name: raft, port: 31659, targetPort: raft}
---
# Lists the ready pods in the DNS. An upgrade check that finds only its own pod here knows that no replica serves.
apiVersion: v1
kind: Service
metadata:
  {{- include "muster.metadata" (list . (printf "%s-ready" $name)) | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "muster.readyLabels" . | nindent 4 }}
  ports:
    - {name: api, port: 1650, targetPort: 1650}
---
# Probes and metrics, also of replicas that are not ready. They need no token, so no other Service has this port.
apiVersion: v1
kind: Service
metadata:
  {{- $component := dict "app.kubernetes.io/component" "metrics" }}
  {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "1656" }}
  {{- include "muster.metadata" (list . (printf "%s-metrics" $name) $component $annotations) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "muster.selectorLabels" . | nindent 4 }}
  ports:
    - {name: prom-metrics, port: 1656, targetPort: prom-metrics}

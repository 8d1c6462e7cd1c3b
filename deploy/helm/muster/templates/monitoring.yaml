{{- include "muster.resolveValues" . -}}
{{- $name := include "muster.name" . -}}
{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
{{- include "muster.requireAPI" (list $ "monitoring.coreos.com/v1" "monitoring.serviceMonitor") }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "muster.metadata" (list $ $name .labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "muster.releaseLabels" $ | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: prom-metrics
      interval: {{ .interval }}
      relabelings:
        # The rules aggregate by job, so each group needs its own. The address of a pod changes, its name does not.
        - {action: replace, targetLabel: job, replacement: "{{ $.Release.Namespace }}/{{ $.Values.resolved.groupName }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}
{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
{{- include "muster.requireAPI" (list $ "monitoring.coreos.com/v1" "monitoring.prometheusRule") }}
{{- $example := "https://git.example/muster/docs/runbooks.md" }}
{{- $runbooks := $example }}
{{- if .runbookURL }}
  {{- $runbooks = .runbookURL }}
{{- else if and $.Values.webConsole.enabled $.Values.webConsole.url }}
  {{- $runbooks = printf "%s/console/docs/runbooks.md" ($.Values.webConsole.url | trimSuffix "/" | trimSuffix "/console") }}
{{- else if and $.Values.webConsole.enabled (include "muster.loginHost" $) }}
  {{- $runbooks = printf "%s/console/docs/runbooks.md" (include "muster.loginURL" (list $ "" "")) }}
{{- end }}
{{- /* The page of problems lies beside the runbooks only in a copy of the manual. */}}
{{- $exampleProblem := "https://git.example/muster/docs/runbooks/problems.md#{{ $labels.problem }}" }}
{{- $problem := printf "%s#musterreplicaproblem" $runbooks }}
{{- if hasSuffix "/docs/runbooks.md" $runbooks }}
  {{- $problem = printf "%s/problems.md#{{ $labels.problem }}" (trimSuffix ".md" $runbooks) }}
{{- end }}
{{- $groups := list }}
{{- $files := list "recording" "alerts" }}
{{- if $.Values.monitoring.prometheusRule.incidents }}
  {{- $files = append $files "incidents" }}
{{- end }}
{{- range $files }}
  {{- $rules := $.Files.Get (printf "files/monitoring/%s.rules.yml" .) | replace $example $runbooks | replace $exampleProblem $problem | fromYaml }}
  {{- $groups = concat $groups $rules.groups }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "muster.metadata" (list $ $name .labels) | nindent 2 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "muster.metadata" (list $ (printf "%s-dashboards" $name) .labels) | nindent 2 }}
data:
  {{- range $path, $_ := $.Files.Glob "files/monitoring/*.json" }}
  muster-{{ base $path }}: {{ $.Files.Get $path | fromJson | toJson | quote }}
  {{- end }}
{{- end }}
{{- end }}

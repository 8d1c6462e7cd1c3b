{{/* Not empty if each replica must have a node of its own. */}}
{{- define "muster.requiresOwnNodes" -}}
{{- if eq .Values.nodeSpread "required" -}}
  true
{{- else if and (eq .Values.nodeSpread "auto") (gt (int .Values.replicas) 1) -}}
  {{- if not (or .Values.affinity .Values.topologySpreadConstraints) -}}
    {{- if ge (include "muster.knownNodeCount" . | int) (int .Values.replicas) }}true{{ end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
The number of separate nodes that nodeSpread: auto has required before, if it does not require them now. The
StatefulSet keeps that number, so that the rule returns when the group shrinks again.
*/}}
{{- define "muster.suspendedNodeCount" -}}
{{- if and (eq .Values.nodeSpread "auto") (not (include "muster.requiresOwnNodes" .)) -}}
  {{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "muster.name" .) -}}
  {{- if deepEqual (dig "spec" "template" "spec" "nodeSelector" dict $running) .Values.nodeSelector -}}
    {{- dig "metadata" "annotations" "muster/required-nodes" "" $running -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
The number of nodes on which the replicas are known to be able to run; empty if unknown, as in helm template.
It reads only the release's namespace: a forbidden lookup is an error, and many installers may not list nodes.
*/}}
{{- define "muster.knownNodeCount" -}}
{{- $name := include "muster.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- if $running -}}
  {{- $nodes := list -}}
  {{- range until (int .Values.replicas) -}}
    {{- $nodes = append $nodes (lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) | dig "spec" "nodeName" "") -}}
  {{- end -}}
  {{- if deepEqual (dig "spec" "template" "spec" "nodeSelector" dict $running) .Values.nodeSelector -}}
    {{- /* The annotation keeps the rule while a pod has no node, as during a drain. */ -}}
    {{- max (compact $nodes | uniq | len) (dig "metadata" "annotations" "muster/required-nodes" 0 $running) -}}
  {{- end -}}
{{- else if not .Values.nodeSelector -}}
  {{- /* muster install-secrets has counted the nodes. Volumes of an earlier installation may share one. */ -}}
  {{- $count := lookup "v1" "Secret" $namespace (include "muster.keysSecret" .) | dig "metadata" "annotations" "muster/schedulable-nodes" "" -}}
  {{- range until (int .Values.replicas) -}}
    {{- if and $count (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .)) }}{{ $count = "" }}{{ end -}}
  {{- end -}}
  {{- $count -}}
{{- end -}}
{{- end -}}

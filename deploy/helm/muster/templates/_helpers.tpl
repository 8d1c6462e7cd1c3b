{{- define "muster.name" -}}
{{ .Values.fullnameOverride }}
{{- end -}}

{{- define "muster.serviceName" -}}
{{ .Values.sideBySide | ternary (include "muster.name" .) .Values.service.name }}
{{- end -}}

{{- define "muster.serviceHost" -}}
{{ include "muster.serviceName" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "muster.address" -}}
{{ .Values.tls.enabled | ternary "grpcs" "grpc" }}://{{ include "muster.serviceHost" . }}:{{ .Values.service.ports.api }}
{{- end -}}

{{- define "muster.peerDomain" -}}
{{- $headless := printf "%s-peers.%s.svc.%s" (include "muster.name" .) .Release.Namespace .Values.clusterDomain -}}
{{ .Values.group.peerDomain | default $headless }}
{{- end -}}

{{/*
`pod` or `release`. Pods use the namespace in which they run, so that a copy in another one does not join the original.
But a single replica has not recorded its address, which a copy of its volume needs to notice the original.
An installation keeps its choice, so that scaling restarts no pod.
*/}}
{{- define "muster.namespaceSource" -}}
{{- if not .Values.resolved.namespaceSource -}}
  {{- $isSingle := and (eq (int .Values.replicas) 1) (empty .Values.group.joinAddress) -}}
  {{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "muster.name" .) -}}
  {{- $source := dig "metadata" "annotations" "muster/namespace-source" (ternary "release" "pod" $isSingle) $running -}}
  {{- $_ := set .Values.resolved "namespaceSource" $source -}}
{{- end -}}
{{ .Values.resolved.namespaceSource }}
{{- end -}}

{{- define "muster.namespaceInPod" -}}
{{ eq (include "muster.namespaceSource" .) "pod" | ternary "$(OWN_POD_NAMESPACE)" .Release.Namespace }}
{{- end -}}

{{- define "muster.namespaceVariable" -}}
- name: OWN_POD_NAMESPACE
  valueFrom:
    fieldRef: {fieldPath: metadata.namespace}
{{- end -}}

{{- define "muster.addressInPod" -}}
{{ include "muster.address" (dict "Values" .Values "Release" (dict "Namespace" (include "muster.namespaceInPod" .))) }}
{{- end -}}

{{- define "muster.peerDomainInPod" -}}
{{ include "muster.peerDomain" (dict "Values" .Values "Release" (dict "Namespace" (include "muster.namespaceInPod" .))) }}
{{- end -}}

{{/* The prefix of the objects that Pachyderm's chart creates, too. */}}
{{- define "muster.pachydermPrefix" -}}
{{ .Values.sideBySide | ternary (include "muster.name" .) "pachyderm" }}
{{- end -}}

{{- define "muster.keysSecret" -}}
{{ .Values.existingSecret | default (include "muster.name" .) }}
{{- end -}}

{{- define "muster.tlsSecret" -}}
{{- $default := printf "%s-tls" (include "muster.name" .) -}}
{{- if and .Values.sideBySide .Values.tls.certificate -}}
{{ $default }}-copy
{{- else -}}
{{ .Values.tls.secretName | default $default }}
{{- end -}}
{{- end -}}

{{- define "muster.peerTLSSecret" -}}
{{ .Values.peerTLS.secretName | default (printf "%s-peer-tls" (include "muster.name" .)) }}
{{- end -}}

{{/* Only a release that writes or restores backups needs their key. */}}
{{- define "muster.usesBackupKey" -}}
{{- if and .Values.backup.encryption.enabled (or .Values.backup.to .Values.restore.from (hasPrefix "/" .Values.restore.backup)) }}true{{ end -}}
{{- end }}

{{- define "muster.backupSecret" -}}
{{ .Values.backup.encryption.existingSecret | default (printf "%s-backup" (include "muster.name" .)) }}
{{- end -}}

{{/* Without a repository, it is the full name under which nodes store a loaded image `muster`, and is never pulled. */}}
{{- define "muster.image" -}}
{{- with .Values.image -}}
{{ .repository | default "docker.io/library/muster" }}
{{- if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
{{- end -}}
{{- end -}}

{{- define "muster.releaseLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "muster.selectorLabels" -}}
{{ include "muster.releaseLabels" . }}
app.kubernetes.io/component: server
{{- end -}}

{{/* Of the replicas and the upgrade check, but not of the pod of helm test, which would count as a ready replica. */}}
{{- define "muster.readyLabels" -}}
{{ include "muster.releaseLabels" . }}
suite: pachyderm
{{- end -}}

{{- define "muster.labels" -}}
{{ include "muster.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* pachctl finds the pods by these labels for its port forwarding. */}}
{{- define "muster.pachydermLabels" -}}
app: {{ include "muster.serviceName" . }}
suite: pachyderm
{{- end -}}

{{/* Takes a list: the context, the name, and optionally further labels and then annotations. */}}
{{- define "muster.metadata" -}}
{{- $context := first . -}}
{{- $further := concat (slice . 2) (list dict dict) -}}
{{- $labels := merge (include "muster.labels" $context | fromYaml) (first $further) -}}
name: {{ index . 1 | quote }}
namespace: {{ $context.Release.Namespace | quote }}
{{ include "muster.labelsAndAnnotations" (list $context $labels (index $further 1)) }}
{{- end -}}

{{/* Takes a list: the context, labels and annotations. Both take precedence over the common ones. */}}
{{- define "muster.labelsAndAnnotations" -}}
{{- $values := (first .).Values -}}
labels: {{- mergeOverwrite (deepCopy $values.commonLabels) (index . 1) | toYaml | nindent 2 }}
{{- with mergeOverwrite (deepCopy $values.commonAnnotations) (index . 2) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The type of a Service, and the fields that this type allows. Takes the values of the Service. */}}
{{- define "muster.serviceFields" -}}
{{- $fields := list "ipFamilyPolicy" -}}
{{- if ne .type "ClusterIP" }}{{ $fields = append $fields "externalTrafficPolicy" }}{{ end -}}
{{- if eq .type "LoadBalancer" -}}
  {{- $fields = concat $fields (list "loadBalancerSourceRanges" "loadBalancerClass" "loadBalancerIP") -}}
{{- end -}}
type: {{ .type }}
{{- range $field := $fields }}
{{- with get $ $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The paths that an Ingress or Gateway routes, each with its key in service.ports. Takes the values of either. */}}
{{- define "muster.loginPaths" -}}
/dex: identity
/authorization-code/callback: login
{{- if .webConsole }}
/console: login
{{- end }}
{{- if .jsonAPI }}
/api: login
{{- end }}
{{- end -}}

{{- define "muster.createsServiceAccount" -}}
{{- with .Values.serviceAccount -}}
{{ if kindIs "bool" .create | ternary .create .annotations }}true{{ end }}
{{- end -}}
{{- end -}}

{{- define "muster.serviceAccountName" -}}
{{ .Values.serviceAccountName | default (and (include "muster.createsServiceAccount" .) (include "muster.name" .)) }}
{{- end -}}

{{/* Takes a list: the context, an API version, and the value that needs it. */}}
{{- define "muster.requireAPI" -}}
{{- $version := index . 1 -}}
{{- if not ((first .).Capabilities.APIVersions.Has $version) -}}
  {{- fail (printf "%s needs the API %s: install its CRDs, or add --api-versions %s to helm template" (last .) $version $version) -}}
{{- end -}}
{{- end -}}

{{/* The whole seconds of a duration such as 1m30s. */}}
{{- define "muster.seconds" -}}
{{- $seconds := 0 -}}
{{- range regexFindAll "[0-9.]+[a-z]+" . -1 -}}
  {{- $unit := get (dict "ms" 0.001 "s" 1 "m" 60 "h" 3600 "d" 86400) (regexFind "[a-z]+" .) -}}
  {{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" .) $unit) -}}
{{- end -}}
{{ int $seconds }}
{{- end -}}

{{/* The fields that all pods have. */}}
{{- define "muster.podFields" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if .Values.fixedUser }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- $pullSecrets := list }}
{{- range concat .Values.image.pullSecrets ((.Values.global).imagePullSecrets | default list) }}
  {{- if kindIs "map" . }}{{ $pullSecrets = append $pullSecrets .name }}{{ else }}{{ $pullSecrets = append $pullSecrets . }}{{ end }}
{{- end }}
{{- with uniq $pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "priorityClassName" "nodeSelector" "tolerations" }}
{{- if get $.Values $field }}
{{ pick $.Values $field | toYaml }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that all containers have. */}}
{{- define "muster.containerFields" -}}
image: {{ include "muster.image" . | quote }}
imagePullPolicy: {{ empty .Values.image.repository | ternary "Never" .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/*
The spec of a pod that runs one command against the group. Takes a list: the context, further variables, the values to
check (their `env` and their `secret`, or nothing), and the arguments.
*/}}
{{- define "muster.commandPod" -}}
{{- $variables := index . 1 -}}
{{- $newValues := index . 2 -}}
{{- $arguments := last . -}}
{{- with first . -}}
restartPolicy: Never
{{- with .Values.hooks.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{ include "muster.podFields" . }}
containers:
  - name: muster
    {{- include "muster.containerFields" . | nindent 4 }}
    args: {{ toJson $arguments }}
    env:
      {{- include "muster.namespaceVariable" . | nindent 6 }}
      - {name: MUSTER_ADDRESS, value: {{ include "muster.addressInPod" . | quote }}}
      - {name: MUSTER_TOKEN_FILE, value: /etc/muster/token/root-token}
      {{- range $name, $value := $variables }}
      - {name: {{ $name }}, value: {{ quote $value }}}
      {{- end }}
      {{- if .Values.tls.enabled }}
      - {name: MUSTER_SERVER_CERT, value: /etc/muster/tls/tls.crt}
      {{- end }}
      {{- with $newValues.env }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      {{- if $newValues }}
      # The check holds a snapshot of the group in memory.
      limits: {cpu: 500m, memory: {{ dig "limits" "memory" "2Gi" (.Values.resources | default dict) | toJson }}}
      {{- else }}
      limits: {cpu: 500m, memory: 128Mi}
      {{- end }}
    volumeMounts:
      - {name: token, mountPath: /etc/muster/token, readOnly: true}
      {{- if $newValues }}
      - {name: trust, mountPath: /etc/muster/trust, readOnly: true}
      {{- end }}
      {{- if .Values.tls.enabled }}
      - {name: tls, mountPath: /etc/muster/tls, readOnly: true}
      {{- end }}
      {{- with $newValues.mounts }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
# Optional, because a hook runs before the upgrade creates new Secrets.
volumes:
  - name: token
    secret:
      secretName: {{ include "muster.secretOf" (list . .Values.auth.rootToken "auth") | quote }}
      items: [{key: root-token, path: root-token}]
      defaultMode: 288 # 0440
      optional: true
  {{- with $newValues }}
  - name: trust
    secret: {secretName: {{ quote .secret }}, defaultMode: 288, optional: true}
  {{- end }}
  {{- with $newValues.volumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  {{- if .Values.tls.enabled }}
  - name: tls
    secret:
      secretName: {{ include "muster.tlsSecret" . | quote }}
      items: [{key: tls.crt, path: tls.crt}]
      optional: true
  {{- end }}
{{- end -}}
{{- end -}}

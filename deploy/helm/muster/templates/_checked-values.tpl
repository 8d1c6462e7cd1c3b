{{/*
The new values of the replicas, for the check before an upgrade. It validates none from your own Secrets and ConfigMaps,
because the same upgrade may be about to create or correct those.
*/}}

{{/* The new content of the chart's own Secrets and ConfigMaps that the check needs, by key, as YAML. */}}
{{- define "muster.checkedData" -}}
{{- $data := dict -}}
{{- if include "muster.hasLicense" . -}}
  {{- $data = include "muster.identityConfig" . | fromYaml -}}
  {{- range $keys := omit (include "muster.pachydermSecrets" . | fromYaml) "setup" -}}
    {{- $data = merge $data (omit $keys "root-token" "enterprise-secret" "pachd-oauth-client-secret") -}}
  {{- end -}}
{{- end -}}
{{- range $index, $key := .Values.license.publicKeys -}}
  {{- $_ := set $data (printf "authority-%d.pub" $index) $key -}}
{{- end -}}
{{- $_ := set $data "issuer-ca.crt" .Values.identity.caCertificates -}}
{{- range $key, $value := $data }}{{ if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}{{ end }}
{{- end -}}

{{/* Whether the check can know all settings. Without one of them, it would find errors in the others. */}}
{{- define "muster.knowsAllSettings" -}}
{{- $environment := include "muster.environment" . -}}
{{- $isKnown := true -}}
{{- range .Values.extraEnv -}}
  {{- $source := .valueFrom | default dict -}}
  {{- $isSetting := or (hasPrefix "MUSTER_" .name) (contains (printf "$(%s)" .name) $environment) -}}
  {{- if and $isSetting (or $source.secretKeyRef $source.configMapKeyRef) }}{{ $isKnown = false }}{{ end -}}
{{- end -}}
{{ $isKnown }}
{{- end -}}

{{/* The environment of a replica, without what would change how the check connects to the group. */}}
{{- define "muster.checkedEnvironment" -}}
{{- $secret := printf "%s-upgrade-check" (include "muster.name" .) -}}
{{- $data := include "muster.checkedData" . | fromYaml -}}
{{- $skipped := include "muster.standardVariables" . | fromYaml | keys -}}
{{- $skipped = concat $skipped (list "MUSTER_SERVER_CERT" "MUSTER_POD_REVISION" "MUSTER_AGENT_IMAGE" "OWN_POD_NAMESPACE" "ENTERPRISE_SECRET") -}}
{{- $ownKeys := dict -}}
{{- range include "muster.pachydermVariables" . | fromYamlArray }}{{ $_ := set $ownKeys .variable .key }}{{ end -}}
{{- range .Values.extraEnv }}{{ $_ := unset $ownKeys .name }}{{ end -}}
{{- if not (hasKey $data (get $ownKeys "LICENSE_KEY")) }}{{ $skipped = append $skipped "LICENSE_KEY" }}{{ end -}}

{{- range include "muster.environment" . | fromYamlArray }}
{{- if or (has .name $skipped) (hasSuffix "_proxy" (lower .name)) }}{{ continue }}{{ end }}
{{- $source := .valueFrom | default dict }}
{{- $reference := $source.secretKeyRef | default $source.configMapKeyRef }}
{{- if not $reference }}
- {{ toJson . }}
{{- else if hasKey $data (get $ownKeys .name) }}
- {name: {{ .name }}, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: {{ get $ownKeys .name }}, optional: true}}}
{{- end }}
{{- end }}
{{- /* The check only compares the IDs in it with the stored ones. */}}
{{- with and (include "muster.hasLicense" .) .Values.identity.connectors.existingSecret }}
- name: MUSTER_UPGRADE_CONNECTORS
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: upstream-idps, optional: true}}
{{- end }}
{{- /* The replica requires this together with LICENSE_KEY, but accepts any value. */}}
{{- if hasKey $data (get $ownKeys "LICENSE_KEY") }}
- name: ENTERPRISE_SECRET
  valueFrom: {secretKeyRef: {name: {{ $secret }}, key: enterprise-license-key, optional: true}}
{{- end }}
{{- end -}}

{{/*
The further `volumes` and `mounts` of the check, as YAML: the files that connectors may need, and the root token that
would activate auth. Other extra volumes than Secrets and ConfigMaps could keep its pod from starting.
*/}}
{{- define "muster.checkedVolumes" -}}
{{- $volumes := list -}}
{{- $mounts := list -}}
{{- if include "muster.awaitsLicense" . -}}
  {{- $mounts = append $mounts (dict "name" "token" "mountPath" "/etc/muster/variables/root-token" "readOnly" true) -}}
{{- end -}}
{{- range $index, $volume := .Values.extraVolumes -}}
  {{- $name := printf "extra-%d" $index -}}
  {{- range $kind, $source := pick $volume "secret" "configMap" -}}
    {{- $volumes = append $volumes (dict "name" $name $kind (set (deepCopy $source) "optional" true)) -}}
    {{- range $.Values.extraVolumeMounts -}}
      {{- if eq .name $volume.name }}{{ $mounts = append $mounts (set (deepCopy .) "name" $name) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{ toYaml (dict "volumes" $volumes "mounts" $mounts) }}
{{- end -}}

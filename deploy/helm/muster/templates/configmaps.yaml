{{- include "muster.resolveValues" . -}}
{{- $name := include "muster.name" . -}}
{{- /* Variables in a ConfigMap are not expanded, so the DNS search path of the pod adds the namespace. */ -}}
{{- $domain := .Values.group.peerDomain | default (printf "%s-peers" $name) -}}
{{- if eq (include "muster.namespaceSource" .) "release" -}}
  {{- $domain = include "muster.peerDomain" . -}}
{{- end -}}
{{- $members := list -}}
{{- $ownRelease := dict "name" $name "voters" .Values.replicas "peerDomain" $domain -}}
{{- range $region := .Values.group.regions | default (list $ownRelease) -}}
  {{- range until (int $region.voters) -}}
    {{- $pod := printf "%s-%d" $region.name . -}}
    {{- $members = append $members (printf "%s=%s.%s:31659" $pod $pod $region.peerDomain) -}}
  {{- end -}}
{{- end -}}
# Only a replica with an empty volume uses the list. It is not part of the pods, so that scaling restarts none.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "muster.metadata" (list . (printf "%s-members" $name)) | nindent 2 }}
data:
  {{- $creates := and (or .Values.group.create (ne .Values.restore.backup "")) (not (include "muster.onlyJoins" .)) }}
  {{- /* helm template prints no notes. */}}
  {{- range include "muster.regionWarnings" . | fromYamlArray }}
  # WARNING: {{ . }}
  {{- end }}
  MUSTER_INITIAL_CLUSTER: {{ $creates | ternary (join "," $members) "" | quote }}
{{- if or .Values.license.publicKeys .Values.identity.caCertificates }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "muster.metadata" (list . (printf "%s-trust" $name)) | nindent 2 }}
data:
  {{- range $index, $key := .Values.license.publicKeys }}
  authority-{{ $index }}.pub: {{ quote $key }}
  {{- end }}
  {{- with .Values.identity.caCertificates }}
  issuer-ca.crt: {{ quote . }}
  {{- end }}
{{- end }}
{{- if include "muster.hasLicense" . }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "muster.metadata" (list . (printf "%s-identity-config" (include "muster.pachydermPrefix" .))) | nindent 2 }}
data:
  {{- include "muster.identityConfig" . | nindent 2 }}
{{- end }}

{{/* One group in several Kubernetes clusters. All releases have the same values, except for `region`. */}}

{{/*
Completes the entries of group.regions, and turns the own one into the values of an ordinary release, so that few other
templates need to know about regions.
*/}}
{{- define "muster.resolveRegions" -}}
{{- $values := .Values -}}
{{- $group := $values.group -}}
{{- $voters := 0 -}}
{{- range $key, $region := $group.regions -}}
  {{- $_ := set $region "name" ($region.name | default (printf "%s-%s" $values.fullnameOverride $key)) -}}
  {{- $_ := set $region "voters" (eq (toString $region.role) "observer" | ternary 0 (int $region.replicas)) -}}
  {{- $headless := and $region.clusterDomain (printf "%s-peers.%s.svc.%s" $region.name $.Release.Namespace $region.clusterDomain) -}}
  {{- $_ := set $region "peerDomain" (coalesce $region.peerDomain $group.peerDomain $headless) -}}
  {{- $voters = add $voters $region.voters -}}
{{- end -}}
{{- $_ := set $values.resolved "voters" $voters -}}
{{- $_ := set $group "joinAddress" ($group.joinAddress | default (include "muster.publicAddress" .)) -}}
{{- include "muster.validateRegions" $values -}}

{{- $own := get $group.regions $values.region -}}
{{- $_ := set $values "fullnameOverride" $own.name -}}
{{- $_ := set $values "replicas" $own.replicas -}}
{{- $_ := set $values "role" ($own.role | default "") -}}
{{- $_ := set $values "clusterDomain" ($own.clusterDomain | default $values.clusterDomain) -}}
{{- $_ := set $group "peerDomain" $own.peerDomain -}}
{{- end -}}

{{- define "muster.validateRegions" -}}
{{- $regions := .group.regions -}}
{{- if not (hasKey $regions .region) -}}
  {{- fail (printf "region is %q, but must name this release's entry in group.regions: %s" .region (keys $regions | sortAlpha | join ", ")) -}}
{{- end -}}
{{- $own := get $regions .region -}}
{{- /* A template cannot tell `replicas: 3` from the default. */ -}}
{{- if not (and (has (int .replicas) (list 3 (int $own.replicas))) (has .role (list "" ($own.role | default "voter")))) -}}
  {{- fail (printf "replicas or role contradicts group.regions.%s: set both only there" .region) -}}
{{- end -}}
{{- if not (has (int .resolved.voters) (list 1 3 5 7 9)) -}}
  {{- fail (printf "group.regions has %d voters, but needs 1, 3, 5, 7 or 9: an even number tolerates no more failures than one less" .resolved.voters) -}}
{{- end -}}
{{- $regionsByName := dict -}}
{{- range $key, $region := $regions -}}
  {{- with get $regionsByName $region.name -}}
    {{- fail (printf "the regions %s and %s have the same name %s, but their pods need different names" . $key $region.name) -}}
  {{- end -}}
  {{- $_ := set $regionsByName $region.name $key -}}
  {{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $region.name) -}}
    {{- fail (printf "%s cannot name a StatefulSet: set group.regions.%s.name to at most 40 lowercase letters, digits and hyphens" $region.name $key) -}}
  {{- end -}}
  {{- if not $region.peerDomain -}}
    {{- fail (printf "other regions cannot find the pods of %s: set group.peerDomain, or peerDomain or clusterDomain in group.regions.%s" $key $key) -}}
  {{- end -}}
{{- end -}}
{{- if not .group.joinAddress -}}
  {{- fail "group.regions needs an API address that leads to all regions: set sharedPort.enabled and identity.host, or group.joinAddress" -}}
{{- end -}}
{{- if and .peerTLS.certManager.enabled (not .peerTLS.certManager.issuerRef) -}}
  {{- fail "group.regions needs peerTLS.certManager.issuerRef with the same CA in all regions: otherwise each creates its own" -}}
{{- end -}}
{{- with .networkPolicy -}}
  {{- if and .enabled (or .egress.enabled .clients) (not .peers) -}}
    {{- fail "networkPolicy.clients and networkPolicy.egress would block the other regions: list their networks in networkPolicy.peers" -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "muster.hasSeveralRegions" -}}
{{ if gt (len .Values.group.regions) 1 }}true{{ end }}
{{- end -}}

{{/* Not empty if another release creates the group, and this one does not know its members. */}}
{{- define "muster.onlyJoins" -}}
{{ if and .Values.group.joinAddress (not .Values.group.regions) }}true{{ end }}
{{- end -}}

{{/* The API at the host of the logins, which only the shared port serves. */}}
{{- define "muster.publicAddress" -}}
{{- $host := include "muster.loginHost" . -}}
{{- if and $host (include "muster.hasSharedPort" .) -}}
  {{- $hasTLS := eq (include "muster.proxyScheme" .) "https" -}}
  {{- $port := regexFind ":[0-9]+$" $host | default (ternary ":443" ":80" $hasTLS) -}}
  {{ ternary "grpcs" "grpc" $hasTLS }}://{{ include "muster.loginHostname" . }}{{ $port }}
{{- end -}}
{{- end -}}

{{/*
Not empty if the join address presents a certificate from muster init. Other Secrets may lack ca.crt, so their
certificates are verified with the system's CAs.
*/}}
{{- define "muster.joinsWithOwnCA" -}}
{{- with .Values -}}
  {{- $isFromInit := and .tls.enabled (not (or .tls.secretName .tls.certificate .tls.certManager.enabled)) -}}
  {{- $isSharedPort := eq .group.joinAddress (include "muster.publicAddress" $) -}}
  {{- $hasOtherCertificate := or .ingress.enabled .sharedPort.tls.secretName (not .sharedPort.tls.enabled) -}}
  {{- if and .group.regions $isFromInit (not (and $isSharedPort $hasOtherCertificate)) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* A voter waits while the quorum needs it. A disruption budget knows neither broken links nor other regions. */}}
{{- define "muster.shutdownWait" -}}
{{- $wait := dig "shutdown-wait" "2m" .Values.settings | toString -}}
{{- if not (regexMatch "^(0|([0-9]+(\\.[0-9]+)?(ms|s|m|h|d))*)$" $wait) -}}
  {{- fail (printf "settings.shutdown-wait is %q, but must be a duration such as 2m" $wait) -}}
{{- end -}}
{{ $wait }}
{{- end -}}

{{/* A list of sentences, as YAML. These are no errors, because a group passes through such layouts as it grows. */}}
{{- define "muster.regionWarnings" -}}
{{- if include "muster.hasSeveralRegions" . }}
{{- $voters := .Values.resolved.voters }}
{{- range $key, $region := .Values.group.regions }}
{{- if ge (mul 2 $region.voters) $voters }}
- the group does not survive the loss of region {{ $key }}, which has {{ $region.voters }} of {{ $voters }} voters. Use three regions, as in 2+2+1.
{{- end }}
{{- end }}
{{- if .Values.backup.existingClaim }}
- a backup on a volume stays in the region that wrote it, so a restore may miss the latest one. Use a bucket.
{{- end }}
{{- end }}
{{- end -}}

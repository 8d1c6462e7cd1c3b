{{/*
Converts Pachyderm's values, fills in defaults that depend on other values, and rejects contradictions. It changes
.Values in place, once. Every template starts with it.
*/}}
{{- define "muster.resolveValues" -}}
{{- if not (hasKey .Values "resolved") -}}
  {{- $values := .Values -}}
  {{- $_ := set $values "resolved" (dict "ignored" list) -}}
  {{- if eq (toString $values.enabled) "false" -}}
    {{- fail "enabled: false has an effect only if a parent chart names it as the condition of this dependency" -}}
  {{- end -}}
  {{- $chartDefaults := .Files.Get "files/defaults.yaml" | fromYaml -}}
  {{- include "muster.fillEmptyKeys" (list $values $chartDefaults) -}}
  {{- $defaults := dict "tls.enabled" true "tls.plaintextLogin" false "sharedPort.enabled" false "auth.commandLineClient" true -}}
  {{- $isExposed := and $values.sharedPort.enabled (ne $values.sharedPort.service.type "ClusterIP") -}}
  {{- $_ := set $defaults "sharedPort.tls.enabled" (not (empty $isExposed)) -}}
  {{- $_ := set $defaults "ingress.tls.enabled" $values.ingress.enabled -}}
  {{- if or $values.enterpriseServer $values.pachd $values.oidc -}}
    {{- if or (not ($values.enterpriseServer).enabled) ($values.pachd).enabled -}}
      {{- fail "these are not the values of an enterprise server, which has enterpriseServer.enabled: true and no pachd" -}}
    {{- end -}}
    {{- $table := .Files.Get "files/pachyderm-values.yaml" | fromYaml -}}
    {{- $defaults = $table.defaults -}}
    {{- $blocks := dict -}}
    {{- range concat (keys $table.moved) (keys $table.reasons) -}}
      {{- $key := splitList "." . | first -}}
      {{- $_ := set $blocks $key (get $values $key | default dict | deepCopy) -}}
    {{- end -}}
    {{- range $key, $block := $blocks -}}
      {{- include "muster.convertValue" (dict "values" $values "table" $table "path" $key "value" $block) -}}
    {{- end -}}
    {{- include "muster.fillEmptyKeys" (list $values $chartDefaults) -}}
  {{- end -}}
  {{- /* The check waits for the rollouts of other regions, but Helm gives up after 5 minutes. */ -}}
  {{- $_ := set $defaults "upgrade.timeout" (include "muster.hasSeveralRegions" . | empty | ternary "1m" "4m") -}}
  {{- range $path, $default := $defaults -}}
    {{- if not (include "muster.valueAt" (list $values $path)) -}}
      {{- include "muster.setValue" (list $values $path $default) -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $values.resolved "groupName" $values.fullnameOverride -}}
  {{- $_ := set $values.resolved "voters" $values.replicas -}}
  {{- if $values.group.regions }}{{ include "muster.resolveRegions" . }}{{ end -}}
  {{- include "muster.validateValues" $values -}}
  {{- if not $values.license.activated }}{{ include "muster.validateExposure" . }}{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Helm drops the default of a key without a value, and `--reuse-values` lacks the keys that are new. Templates cannot read
values.yaml, so the defaults come from a copy. Takes a list: a map of values and its defaults.
*/}}
{{- define "muster.fillEmptyKeys" -}}
{{- $values := first . -}}
{{- range $key, $default := last . -}}
  {{- $value := index $values $key -}}
  {{- if kindIs "invalid" $value -}}
    {{- $_ := set $values $key (kindIs "bool" $default | ternary false $default) -}}
  {{- else if kindIs "map" $value -}}
    {{- range $name, $child := $value -}}
      {{- if kindIs "invalid" $child }}{{ $_ := unset $value $name }}{{ end -}}
    {{- end -}}
    {{- /* null removes a default label. */ -}}
    {{- if ne $key "labels" }}{{ include "muster.fillEmptyKeys" (list $value $default) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Converts one of Pachyderm's values, with the same rules as `muster migrate values`. */}}
{{- define "muster.convertValue" -}}
{{- $isSwitchedOff := and (not (kindIs "invalid" .value)) (has .path .table.onByDefault) -}}
{{- if and (or .value $isSwitchedOff) (not (has .path .table.switches)) -}}
  {{- $hasMovedChild := contains (printf " %s." .path) (printf " %s" (keys .table.moved | join " ")) -}}
  {{- $switch := get .table.onlyWith .path -}}
  {{- if and $switch (eq (include "muster.valueAt" (list .values $switch)) "false") -}}
    {{- $_ := set .values.resolved "ignored" (append .values.resolved.ignored .path) -}}
  {{- else if hasKey .table.moved .path -}}
    {{- include "muster.setValue" (list .values (get .table.moved .path) .value) -}}
  {{- else if and $hasMovedChild (kindIs "map" .value) -}}
    {{- range $key, $child := .value -}}
      {{- $path := printf "%s.%s" $.path $key -}}
      {{- include "muster.convertValue" (dict "values" $.values "table" $.table "path" $path "value" $child) -}}
    {{- end -}}
  {{- else if or (not (kindIs "map" .value)) (dig "enabled" true .value) -}}
    {{- $_ := set .values.resolved "ignored" (append .values.resolved.ignored .path) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A value as text, which is empty if it is not set. Takes a list: the values, and a path with dots. */}}
{{- define "muster.valueAt" -}}
{{- $value := first . -}}
{{- range splitList "." (last .) }}{{ $value = index $value . }}{{ end -}}
{{- if not (kindIs "invalid" $value) }}{{ $value }}{{ end -}}
{{- end -}}

{{/* Takes a list: the values, a path with dots, and the new value. */}}
{{- define "muster.setValue" -}}
{{- $parent := index . 0 -}}
{{- $keys := splitList "." (index . 1) -}}
{{- range initial $keys -}}
  {{- $parent = get $parent . -}}
{{- end -}}
{{- $_ := set $parent (last $keys) (index . 2) -}}
{{- end -}}

{{- define "muster.validateValues" -}}
{{- if and (not .group.joinAddress) (eq (mod .replicas 2) 0) -}}
  {{- fail "replicas must be 1, 3, 5 or 7: an even number tolerates no more failures than one less" -}}
{{- end -}}
{{- if and (eq .role "observer") (not .group.joinAddress) -}}
  {{- fail "role observer needs group.joinAddress: a group cannot consist of observers" -}}
{{- end -}}
{{- if and (eq .nodeSpread "required") (contains "kubernetes.io/hostname" (toJson .topologySpreadConstraints)) -}}
  {{- fail "nodeSpread: required excludes kubernetes.io/hostname in topologySpreadConstraints: remove one of them" -}}
{{- end -}}
{{- if and (regexMatch "(:[^/]*|@.*)$" .image.repository) (not .image.digest) -}}
  {{- fail "image.repository must have neither a tag nor a digest: set image.tag or image.digest" -}}
{{- end -}}
{{- if and (contains "://" .identity.host) (not .identity.issuer) -}}
  {{- fail "identity.host (or proxy.host) must be a host without a scheme: for HTTPS, set identity.https" -}}
{{- end -}}
{{- $setsUpConnectors := or .setup.connectors.value .setup.connectors.existingSecret -}}
{{- if and (or .setup.adminGroups $setsUpConnectors) (not (include "muster.hasAuth" (dict "Values" .))) -}}
  {{- fail "setup needs license.key and auth.enabled" -}}
{{- end -}}
{{- if and .setup.adminGroups (or .auth.roleBindings .identity.mockConnector) -}}
  {{- fail "setup.adminGroups excludes auth.roleBindings and identity.mockConnector, which own the roles" -}}
{{- end -}}
{{- if and $setsUpConnectors (or .identity.connectors.value .identity.connectors.existingSecret .identity.mockConnector) -}}
  {{- fail "setup.connectors excludes identity.connectors and identity.mockConnector, which own the connectors" -}}
{{- end -}}
{{- if ne (empty .tls.certificate) (empty .tls.key) -}}
  {{- fail "tls.certificate and tls.key must be set together" -}}
{{- end -}}
{{- if and .tls.certManager.enabled (or .tls.certificate (not .tls.enabled) (not .tls.certManager.issuerRef.name)) -}}
  {{- fail "tls.certManager needs issuerRef.name and tls.enabled, and excludes tls.certificate" -}}
{{- end -}}
{{- if and .ingress.enabled (not .ingress.host) -}}
  {{- fail "ingress.enabled needs ingress.host" -}}
{{- end -}}
{{- range $key, $routes := pick . "ingress" "gateway" -}}
  {{- if and (or $routes.webConsole $routes.jsonAPI) (not (include "muster.hasAuth" (dict "Values" $))) -}}
    {{- fail (printf "%s.webConsole and %s.jsonAPI need license.key and auth.enabled: without auth, everybody is an administrator" $key $key) -}}
  {{- end -}}
{{- end -}}
{{- if .sharedPort.enabled -}}
  {{- include "muster.validateSharedPort" . -}}
{{- end -}}
{{- if .gateway.enabled -}}
  {{- include "muster.validateGateway" . -}}
{{- end -}}
{{- if and (hasSuffix "DualStack" .service.ipFamilyPolicy) (not .ipv6) -}}
  {{- fail "a dual-stack service.ipFamilyPolicy needs ipv6: true" -}}
{{- end -}}
{{- include "muster.validateBackups" . -}}
{{- end -}}

{{/* Auth needs a license. The chart cannot see whether a running group has got one by hand. */}}
{{- define "muster.validateExposure" -}}
{{- $isRouted := or .Values.ingress.enabled .Values.gateway.enabled -}}
{{- $isShared := and (include "muster.hasSharedPort" .) (or $isRouted (eq .Values.sharedPort.service.type "LoadBalancer")) -}}
{{- $isSeparate := and (not .Values.sideBySide) (eq .Values.service.type "LoadBalancer") -}}
{{- $hasPlainRoute := and .Values.gateway.enabled .Values.gateway.grpc.host (not .Values.tls.enabled) -}}
{{- if and (or $isShared $isSeparate $hasPlainRoute) (include "muster.awaitsLicense" .) -}}
  {{- fail "a LoadBalancer, an Ingress or a Gateway would publish a server without auth: set license.key, or activate a license first and set license.activated: true" -}}
{{- end -}}
{{- end -}}

{{- define "muster.validateBackups" -}}
{{- if and .backup.schedule (not .backup.to) -}}
  {{- fail "backup.schedule needs backup.to" -}}
{{- end -}}
{{- if ne (hasPrefix "/" .backup.to) (not (empty .backup.existingClaim)) -}}
  {{- fail "a folder in backup.to and backup.existingClaim must be set together" -}}
{{- end -}}
{{- if and .backup.timeZone (contains "TZ=" .backup.schedule) -}}
  {{- fail "backup.schedule names a time zone already: remove it, or backup.timeZone" -}}
{{- end -}}
{{- if and .restore.backup (include "muster.onlyJoins" (dict "Values" .)) -}}
  {{- fail "restore.backup excludes group.joinAddress: set it in the release that creates the group" -}}
{{- end -}}
{{- if and .restore.backup (ne (lower .restore.backup) "none") (not (hasPrefix "/" .restore.backup)) (not .restore.from) (not .backup.to) -}}
  {{- fail "restore.backup needs restore.from or backup.to" -}}
{{- end -}}
{{- $isFolder := hasPrefix "/" .restore.from -}}
{{- $isInBackups := and .backup.existingClaim (hasPrefix (print (clean .backup.to) "/") (print (clean .restore.from) "/")) -}}
{{- if and .restore.existingClaim (or (not $isFolder) $isInBackups) -}}
  {{- fail "restore.existingClaim needs a folder in restore.from that is outside of backup.to" -}}
{{- end -}}
{{- if and $isFolder (not (or .restore.existingClaim $isInBackups .extraVolumeMounts)) -}}
  {{- fail "a folder in restore.from needs restore.existingClaim, unless it is in backup.to" -}}
{{- end -}}
{{- end -}}

{{- define "muster.validateGateway" -}}
{{- $host := include "muster.loginHostname" (dict "Values" .) -}}
{{- if not (and .gateway.parentRefs (or $host .gateway.grpc.host)) -}}
  {{- fail "gateway.enabled needs gateway.parentRefs, and identity.host or gateway.grpc.host" -}}
{{- end -}}
{{- if and (or .gateway.webConsole .gateway.jsonAPI) (not $host) -}}
  {{- fail "gateway.webConsole and gateway.jsonAPI need identity.host" -}}
{{- end -}}
{{- if eq $host .gateway.grpc.host -}}
  {{- fail "gateway.grpc.host must differ from the host of the logins: a Gateway may reject one of two routes for a host" -}}
{{- end -}}
{{- if and $host (not .sharedPort.enabled) .tls.enabled (not .tls.plaintextLogin) (not (contains "BackendTLSPolicy" (toJson .extraObjects))) -}}
  {{- fail "a Gateway sends logins in plaintext: set tls.plaintextLogin, or add a BackendTLSPolicy to extraObjects" -}}
{{- end -}}
{{- end -}}

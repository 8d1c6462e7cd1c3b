{{/* Identifies the pod template, so that the check before an upgrade knows which pods it restarts. */}}
{{- define "muster.podRevision" -}}
{{ include "muster.podTemplate" (list . "") | sha256sum | trunc 16 }}
{{- end -}}

{{/* The pod template of the StatefulSet. Takes a list: the context and the revision. */}}
{{- define "muster.podTemplate" -}}
{{- $revision := last . -}}
{{- with first . -}}
{{- $name := include "muster.name" . -}}
{{- $hasTrust := or .Values.license.publicKeys .Values.identity.caCertificates -}}
{{- /* A pod with two volumes of one claim does not start. */ -}}
{{- $restoreVolume := eq .Values.restore.existingClaim .Values.backup.existingClaim | ternary "backups" "restore" -}}
{{- $variableFiles := include "muster.variableFiles" . | fromYamlArray -}}
{{- $requiresOwnNodes := include "muster.requiresOwnNodes" . -}}
metadata:
  {{- $labels := printf "%s\n%s" (include "muster.selectorLabels" .) (include "muster.pachydermLabels" .) | fromYaml }}
  {{- if .Values.backup.azure.workloadIdentity }}{{ $_ := set $labels "azure.workload.identity/use" "true" }}{{ end }}
  {{- /* What a replica reads only at its start. It reloads certificates while it runs. */}}
  {{- $read := list (include "muster.pachydermSecrets" .) (include "muster.identityConfig" .) }}
  {{- $read = concat $read (list .Values.license.publicKeys .Values.identity.caCertificates) }}
  {{- /* A workload identity is added to a pod when it is created. */}}
  {{- with .Values.serviceAccount.annotations }}{{ $read = append $read . }}{{ end }}
  {{- $annotations := merge (dict "checksum/config" (toJson $read | sha256sum)) .Values.podAnnotations }}
  {{- include "muster.labelsAndAnnotations" (list . (merge $labels .Values.podLabels) $annotations) | nindent 2 }}
spec:
  {{- include "muster.podFields" . | nindent 2 }}
  {{- with include "muster.serviceAccountName" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  # For the leadership transfer, the drain delay and requests in progress.
  terminationGracePeriodSeconds: {{ include "muster.shutdownWait" . | include "muster.seconds" | add 60 }}
  affinity:
    {{- with .Values.affinity }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "muster.selectorLabels" . | nindent 16 }}
    {{- end }}
  topologySpreadConstraints:
    {{- with .Values.topologySpreadConstraints }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: {{ .Values.zoneSpread }}
      labelSelector:
        matchLabels:
          {{- include "muster.selectorLabels" . | nindent 10 }}
    {{- end }}
    {{- if $requiresOwnNodes }}
    # With fewer nodes than minDomains, maxSkew is the limit for each node. A required anti-affinity would also
    # keep out the pods of a later revision without that rule.
    - maxSkew: 1
      minDomains: 100
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchLabels:
          {{- include "muster.selectorLabels" . | nindent 10 }}
    {{- end }}
  containers:
    - name: muster
      {{- include "muster.containerFields" . | nindent 6 }}
      args: [serve]
      env:
        {{- include "muster.environment" . | nindent 8 }}
        {{- with $revision }}
        - {name: MUSTER_POD_REVISION, value: {{ quote . }}}
        {{- end }}
      envFrom:
        - configMapRef: {name: {{ $name }}-members}
        {{- range list .Values.backup.s3.existingSecret .Values.backup.gcs.existingSecret .Values.backup.azure.existingSecret | compact }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
      ports:
        - {name: api-grpc-port, containerPort: 1650}
        - {name: prom-metrics, containerPort: 1656}
        - {name: oidc-port, containerPort: 1657}
        - {name: identity-port, containerPort: 1658}
        - {name: raft, containerPort: 31659}
        {{- if include "muster.hasSharedPort" . }}
        - {name: shared, containerPort: 31660}
        {{- end }}
      # A replica that waits for its peers or for a restore has started and is live, but is not ready.
      startupProbe:
        httpGet: {path: /startupz, port: prom-metrics}
        periodSeconds: 2
        failureThreshold: 300
      livenessProbe:
        httpGet: {path: /livez, port: prom-metrics}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # Two failures take less than the drain delay, for which a removed replica still serves.
      readinessProbe:
        httpGet: {path: "/readyz?strict", port: prom-metrics}
        periodSeconds: 2
        timeoutSeconds: 3
        failureThreshold: 2
      resources:
        {{- with .Values.resources }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        # No CPU limit: a throttled leader misses its heartbeats.
        requests: {cpu: 100m, memory: 320Mi}
        limits: {memory: 2Gi}
        {{- end }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/muster}
        - {name: keys, mountPath: /etc/muster/keys, readOnly: true}
        - {name: peer-tls, mountPath: /etc/muster/peer-tls, readOnly: true}
        {{- if .Values.tls.enabled }}
        - {name: tls, mountPath: /etc/muster/tls, readOnly: true}
        {{- end }}
        {{- if include "muster.hasSharedTLS" . }}
        - {name: shared-tls, mountPath: /etc/muster/shared-tls, readOnly: true}
        {{- end }}
        {{- if include "muster.usesBackupKey" . }}
        - {name: backup-keys, mountPath: /etc/muster/backup-keys, readOnly: true}
        {{- end }}
        {{- if $hasTrust }}
        - {name: trust, mountPath: /etc/muster/trust, readOnly: true}
        {{- end }}
        {{- if .Values.license.publicKeySecret }}
        - {name: license-authority, mountPath: /etc/muster/license-authority, readOnly: true}
        {{- end }}
        {{- if .Values.backup.existingClaim }}
        - {name: backups, mountPath: {{ quote .Values.backup.to }}}
        {{- end }}
        {{- if .Values.restore.existingClaim }}
        - {name: {{ $restoreVolume }}, mountPath: {{ quote .Values.restore.from }}, readOnly: true}
        {{- end }}
        {{- range $variableFiles }}
        - {name: variable-{{ .key }}, mountPath: /etc/muster/variables/{{ .key }}, readOnly: true}
        {{- end }}
        {{- if include "muster.setupSecret" . }}
        - {name: setup, mountPath: /etc/muster/setup, readOnly: true}
        {{- end }}
        - {name: tmp, mountPath: /tmp}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: keys
      secret:
        secretName: {{ include "muster.keysSecret" . | quote }}
        defaultMode: 288 # 0440
        items:
          - {key: data-key, path: data-key}
          - {key: bootstrap-token, path: bootstrap-token}
          - {key: join-token, path: join-token}
          {{- if .Values.previousDataKey }}
          - {key: previous-data-key, path: previous-data-key}
          {{- end }}
    - name: peer-tls
      secret: {secretName: {{ include "muster.peerTLSSecret" . | quote }}, defaultMode: 288}
    {{- if .Values.tls.enabled }}
    - name: tls
      secret: {secretName: {{ include "muster.tlsSecret" . | quote }}, defaultMode: 288}
    {{- end }}
    {{- if include "muster.hasSharedTLS" . }}
    - name: shared-tls
      secret: {secretName: {{ include "muster.sharedTLSSecret" . | quote }}, defaultMode: 288}
    {{- end }}
    {{- if include "muster.usesBackupKey" . }}
    - name: backup-keys
      secret:
        secretName: {{ include "muster.backupSecret" . | quote }}
        defaultMode: 288
        items:
          - {key: backup-key, path: backup-key}
          {{- if .Values.backup.encryption.previousKey }}
          - {key: previous-backup-key, path: previous-backup-key}
          {{- end }}
    {{- end }}
    {{- if $hasTrust }}
    - name: trust
      configMap: {name: {{ $name }}-trust}
    {{- end }}
    {{- with .Values.license.publicKeySecret }}
    - name: license-authority
      secret:
        secretName: {{ quote . }}
        defaultMode: 288
        items: [{key: authority.pub, path: authority.pub}]
    {{- end }}
    {{- with .Values.backup.existingClaim }}
    - name: backups
      persistentVolumeClaim: {claimName: {{ quote . }}}
    {{- end }}
    {{- with and (eq $restoreVolume "restore") .Values.restore.existingClaim }}
    - name: restore
      persistentVolumeClaim: {claimName: {{ quote . }}, readOnly: true}
    {{- end }}
    {{- range $variableFiles }}
    - name: variable-{{ .key }}
      secret:
        secretName: {{ quote .secret }}
        defaultMode: 288
        items: [{key: {{ .key }}, path: {{ .key }}}]
        optional: true
    {{- end }}
    {{- with include "muster.setupSecret" . }}
    - name: setup
      secret:
        secretName: {{ quote . }}
        defaultMode: 288
        items: [{key: upstream-idps, path: upstream-idps}]
        optional: true
    {{- end }}
    - name: tmp
      emptyDir: {}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
{{- end -}}

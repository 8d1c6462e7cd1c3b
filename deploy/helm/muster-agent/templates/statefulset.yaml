apiVersion: apps/v1
# Unlike a Deployment, it never runs two pods, which would both change the roles.
kind: StatefulSet
metadata:
  {{- include "muster-agent.metadata" . | nindent 2 }}
spec:
  replicas: 1
  serviceName: {{ quote .Values.fullnameOverride }}
  # An upgrade also replaces a pod that is not ready.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "muster-agent.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "muster-agent.selectorLabels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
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
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $field := list "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
      {{- if get $.Values $field }}
      {{- pick $.Values $field | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
        - name: agent
          image: {{ include "muster-agent.image" . | quote }}
          imagePullPolicy: {{ empty .Values.image.repository | ternary "Never" .Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # The gRPC probes of Kubernetes do not support TLS.
          args: [agent, --insecure]
          env:
            - {name: MUSTER_AGENT_LISTEN, value: "0.0.0.0:1650"}
            {{- include "muster-agent.credentials" . | trim | nindent 12 }}
            - {name: MUSTER_AGENT_RECORD, value: /var/lib/muster-agent/record.json}
            - {name: MUSTER_AGENT_CLUSTER, value: {{ quote .Values.pachd.address }}}
            {{- with empty .Values.server.caCert | ternary .Values.server.caCertKey "ca.crt" }}
            - {name: MUSTER_AGENT_CA_CERT, value: "/etc/muster-agent/{{ . }}"}
            {{- end }}
            {{- with .Values.pachd.caCertKey }}
            - {name: MUSTER_AGENT_CLUSTER_CA_CERT, value: "/etc/muster-agent/{{ . }}"}
            {{- end }}
            {{- with (.Values.probes).disable }}
            - {name: MUSTER_AGENT_DISABLE_PROBE, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: MUSTER_LOG_LEVEL, value: {{ quote .Values.logLevel }}}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: grpc, containerPort: 1650}
          livenessProbe:
            grpc: {port: 1650}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            grpc: {port: 1650, service: ready}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: record, mountPath: /var/lib/muster-agent}
            - {name: credentials, mountPath: /etc/muster-agent, readOnly: true}
      volumes:
        - name: credentials
          secret:
            secretName: {{ include "muster-agent.secret" . | quote }}
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: record
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.persistence.size }}

{{- include "muster.resolveValues" . -}}
{{- $service := .Values.group.peerService -}}
{{- if and .Values.group.regions (ne $service.type "None") -}}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "muster.name" $) . }}
{{- $host := printf "%s.%s" $pod $.Values.group.peerDomain }}
{{- $annotations := dict }}
{{- range $key, $template := $service.annotations }}
  {{- $_ := set $annotations $key (tpl $template (merge (dict "pod" $pod "host" $host) $)) }}
{{- end }}
{{- /* ExternalDNS reads the second key from release 0.22, and the first one before. A value for either is used for both. */}}
{{- $keys := list "external-dns.alpha.kubernetes.io/hostname" "external-dns.kubernetes.io/hostname" }}
{{- $published := $host }}
{{- range $keys }}{{ if hasKey $annotations . }}{{ $published = get $annotations . }}{{ end }}{{ end }}
{{- range $keys }}{{ if not (hasKey $annotations .) }}{{ $_ := set $annotations . $published }}{{ end }}{{ end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "muster.metadata" (list $ $pod $service.labels $annotations) | nindent 2 }}
spec:
  {{- include "muster.serviceFields" (set (deepCopy $service) "ipFamilyPolicy" $.Values.service.ipFamilyPolicy) | nindent 2 }}
  # Peers must reach a pod before it is ready, and while it is terminating and waits for its turn.
  publishNotReadyAddresses: true
  selector:
    {{- include "muster.selectorLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: raft, port: 31659, targetPort: raft}
{{- end }}
{{- end }}

{{- include "muster.resolveValues" . -}}
{{- $name := include "muster.name" . -}}
{{- with .Values.tls.certManager }}
{{- if .enabled }}
{{- include "muster.requireAPI" (list $ "cert-manager.io/v1" "tls.certManager") }}
{{- $service := include "muster.serviceName" $ }}
{{- $short := printf "%s.%s" $service $.Release.Namespace }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "muster.metadata" (list $ $name) | nindent 2 }}
spec:
  secretName: {{ include "muster.tlsSecret" $ | quote }}
  issuerRef: {{ toJson .issuerRef }}
  dnsNames: {{ .dnsNames | default (list $service $short (printf "%s.svc" $short) (include "muster.serviceHost" $)) | toJson }}
  usages: [digital signature, server auth]
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8}
{{- end }}
{{- end }}
{{- with .Values.peerTLS.certManager }}
{{- if .enabled }}
{{- include "muster.requireAPI" (list $ "cert-manager.io/v1" "peerTLS.certManager") }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "muster.metadata" (list $ (printf "%s-peer" $name)) | nindent 2 }}
spec:
  secretName: {{ include "muster.peerTLSSecret" $ | quote }}
  issuerRef: {{ .issuerRef | default (dict "name" (printf "%s-peer-ca" $name)) | toJson }}
  # Replicas verify each other's names. It has all possible ones, so that scaling needs no new certificate.
  dnsNames:
    {{- range until 7 }}
    - {{ $name }}-{{ . }}
    {{- end }}
    - "*.{{ include "muster.peerDomain" $ }}"
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8}
{{- if not .issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "muster.metadata" (list $ (printf "%s-self-signed" $name)) | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "muster.metadata" (list $ (printf "%s-peer-ca" $name)) | nindent 2 }}
spec:
  secretName: {{ $name }}-peer-ca
  issuerRef: {name: {{ $name }}-self-signed}
  isCA: true
  commonName: Muster peer CA
  duration: 87600h
  # With a new key, renewed replicas would reject the others.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "muster.metadata" (list $ (printf "%s-peer-ca" $name)) | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-peer-ca}
{{- end }}
{{- end }}
{{- end }}

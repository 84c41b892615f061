{{- $name := include "quorate.name" . }}
{{- $domain := include "quorate.domain" . }}
{{- $names := concat (list $domain (printf "*.%s" $domain) $name (printf "%s.%s" $name .Release.Namespace)) .Values.tls.names }}
{{- /* The Services of voters and of learners, also of regions that are added later. */}}
{{- $names = concat $names (list (printf "*.%s.svc" .Release.Namespace) (printf "*.%s.svc.cluster.local" .Release.Namespace)) }}
{{- $makesSecrets := or (not (or .Values.tls.issuer .Values.tls.secret)) (and .Values.keys.operator (not .Values.keys.operatorSecret)) }}
{{- if and $makesSecrets (not .Values.membership.formOnInstall) (not (lookup "v1" "ServiceAccount" .Release.Namespace "default")) }}
{{- fail "a tool that only renders the chart would make a new certificate and key each time: set tls.secret or tls.issuer, and keys.operatorSecret" }}
{{- end }}
{{- if .Values.tls.issuer }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
spec:
  secretName: {{ include "quorate.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuer }}
  dnsNames: {{ toJson $names }}
  usages: [digital signature, key encipherment, server auth, client auth]
{{- else if not .Values.tls.secret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.tlsSecret" . }}
type: kubernetes.io/tls
{{- with lookup "v1" "Secret" .Release.Namespace (include "quorate.tlsSecret" .) }}
data: {{ toJson .data }}
{{- else }}
{{- /* The key of the authority is kept nowhere. */}}
{{- $authority := genCA "quorate nodes" 3650 }}
{{- $certificate := genSignedCert $name nil $names 3650 $authority }}
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}

{{- if and .Values.keys.operator (not .Values.keys.operatorSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.operatorSecret" . }}
{{- with lookup "v1" "Secret" .Release.Namespace (include "quorate.operatorSecret" .) }}
data: {{ toJson .data }}
{{- else }}
data:
  key: {{ randAlphaNum 43 | b64enc }}
{{- end }}
{{- end }}

{{/* Names, labels, and the parts that all pods share. */}}

{{- define "quorate.name" -}}
{{ contains "quorate" .Release.Name | ternary .Release.Name (printf "%s-quorate" .Release.Name) }}
{{- end }}

{{/* The StatefulSet of this generation's voters. */}}
{{- define "quorate.voters" -}}
{{ include "quorate.name" . }}{{ if gt (int .Values.generation) 1 }}-g{{ int .Values.generation }}{{ end }}
{{- end }}

{{/* What this generation begins with; empty for a new cluster. */}}
{{- define "quorate.origin" -}}
{{ .Values.restore.from }}{{ if .Values.restore.from }} {{ toJson .Values.restore.at }}{{ end }}{{ .Values.recover.claim }}
{{- end }}

{{/* The name of all nodes, and the domain of each. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The addresses of the voters, with commas. Takes the root, a scheme and a port. */}}
{{- define "quorate.addresses" -}}
{{- $ := first . }}
{{- $scheme := index . 1 }}
{{- $port := index . 2 }}
{{- range $at := until (int $.Values.voters.replicas) }}
{{- if $at }},{{ end }}{{ $scheme }}{{ include "quorate.voters" $ }}-{{ $at }}.{{ include "quorate.domain" $ }}:{{ $port }}
{{- end }}
{{- end }}

{{/* Takes the root, a component, and perhaps a group of it. */}}
{{- define "quorate.labels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- if eq (len .) 3 }}
quorate-group: {{ index . 2 | quote }}
{{- end }}
{{- end }}

{{- define "quorate.tlsSecret" -}}
{{ .Values.tls.secret | default (printf "%s-tls" (include "quorate.name" .)) }}
{{- end }}

{{- define "quorate.operatorSecret" -}}
{{ .Values.keys.operatorSecret | default (printf "%s-operator" (include "quorate.name" .)) }}
{{- end }}

{{/* Takes the root, and settings with a nodeSelector and tolerations. */}}
{{- define "quorate.pod" -}}
# Kubernetes would set variables named after the services, which begin as those of the configuration do.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with (last .).nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with (last .).tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the root, and settings with resources and perhaps an image. */}}
{{- define "quorate.container" -}}
{{- $ := first . -}}
name: quorate
image: {{ (last .).image | default (printf "%s:%v" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion)) | quote }}
imagePullPolicy: {{ $.Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- with (last .).resources }}
resources: {{ toJson . }}
{{- end }}
{{- with (last .).envFromSecret }}
envFrom: [{ secretRef: { name: {{ quote . }} } }]
{{- end }}
{{- end }}

{{/* The variables of a client of the cluster. Takes the root and the Secret of its key. */}}
{{- define "quorate.client" -}}
- { name: QUORATE_ENDPOINT, value: {{ include "quorate.addresses" (list (first .) "https://" 50051) | quote }} }
- { name: QUORATE_CA, value: /etc/quorate/ca/ca.crt }
- name: QUORATE_KEY
  valueFrom: { secretKeyRef: { name: {{ last . | quote }}, key: key } }
{{- end }}

{{/* The authority, and not the key of the nodes. */}}
{{- define "quorate.caVolume" -}}
name: ca
secret:
  secretName: {{ include "quorate.tlsSecret" . }}
  items: [{ key: ca.crt, path: ca.crt }]
{{- end }}

{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .storage }} }
{{- end }}

{{/* The configuration file of a node. Takes the root and the node's group. */}}
{{- define "quorate.configuration" -}}
{{- $ := first . }}
{{- $settings := dict
  "data_dir" "/var/lib/quorate"
  "client.listen" "0.0.0.0:50051"
  "client.tls_certificate" "/etc/quorate/tls/tls.crt"
  "client.tls_key" "/etc/quorate/tls/tls.key"
  "gateway.listen" "0.0.0.0:8443"
  "peer.listen" "0.0.0.0:50151"
  "peer.tls_certificate" "/etc/quorate/tls/tls.crt"
  "peer.tls_key" "/etc/quorate/tls/tls.key"
  "peer.tls_ca" "/etc/quorate/tls/ca.crt"
  "metrics.listen" "0.0.0.0:9464"
  "log.format" "json" }}
{{- with (last .).region }}{{ $_ := set $settings "node.region" . }}{{ end }}
{{- if $.Values.keys.fileSecret }}{{ $_ := set $settings "client.key_file" "/etc/quorate/keys/keys.toml" }}{{ end }}
{{- if $.Values.membership.automatic }}
{{- $_ := set $settings "cluster.peers" (include "quorate.addresses" (list $ "" 50151) | splitList ",") }}
{{- end }}
{{- range $section, $own := $.Values.settings }}
{{- if not (kindIs "map" $own) }}{{ fail (printf "settings.%s must be a section with settings in it" $section) }}{{ end }}
{{- range $key, $value := $own }}{{ $_ := set $settings (printf "%s.%s" $section $key) $value }}{{ end }}
{{- end }}
{{- /* JSON of texts, numbers and lists is TOML, and has no exponents in whole numbers. */}}
{{- range $key, $value := $settings -}}
{{ $key }} = {{ toJson $value }}
{{ end }}
{{- end }}

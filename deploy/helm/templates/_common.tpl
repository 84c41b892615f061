{{/* Names, labels, volumes, and the configuration of a node. */}}

{{- define "quorate.name" -}}
{{ .Values.fullnameOverride | default (contains "quorate" .Release.Name | ternary .Release.Name (printf "%s-quorate" .Release.Name)) }}
{{- end }}

{{/* The StatefulSet of this generation's voters. */}}
{{- define "quorate.voters" -}}
{{ include "quorate.nodeSet" (list . .Values.generation "") }}
{{- end }}

{{/*
A StatefulSet of nodes. Takes the root, a generation and the suffix of a group. The name of a later generation is shortened
instead of refused, so that whatever can be installed can also be restored.
*/}}
{{- define "quorate.nodeSet" -}}
{{- $name := include "quorate.name" (first .) }}
{{- $generation := int (index . 1) }}
{{- $first := include "quorate.setName" (print $name (last .)) }}
{{- $later := printf "%s-g%d%s" $name $generation (last .) }}
{{- if eq $generation 1 }}{{ $first }}
{{- else if le (len $later) 52 }}{{ $later }}
{{- else }}{{ trunc 38 $name | trimSuffix "-" }}-g{{ $generation }}-{{ sha256sum $later | trunc 8 }}
{{- end }}
{{- end }}

{{/* Checks the name of a StatefulSet and its Service. Kubernetes accepts longer names, and then cannot create their pods. */}}
{{- define "quorate.setName" -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" .) }}
{{- fail (printf "the name %s (%d characters) must begin with a letter, and have at most 52 lower-case letters, digits and hyphens: choose another name for the release, the region or the edge" . (len .)) }}
{{- end }}
{{- . }}
{{- end }}

{{/* Takes the root and a purpose. A Job cannot be changed, and runs once: so each set of values gets a Job of its own. */}}
{{- define "quorate.jobName" -}}
{{- $ := first . }}
{{- $hash := list $.Release.Name $.Chart.Version $.Values | toJson | sha256sum | trunc 6 -}}
{{ include "quorate.name" $ | trunc (sub 55 (len (last .)) | int) | trimSuffix "-" }}-{{ last . }}-{{ $hash }}
{{- end }}

{{/* Empty if the chart is only rendered, as by `helm template` and Argo CD: then `lookup` finds nothing. */}}
{{- define "quorate.seesCluster" -}}
{{ if lookup "v1" "Service" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The certificates in ca.crt of a Secret, as hashes with spaces between them. */}}
{{- define "quorate.authorities" -}}
{{- $hashes := list }}
{{- range regexFindAll "BEGINCERTIFICATE-----[^-]+" (dig "data" "ca.crt" "" . | b64dec | nospace) -1 }}
{{- $hashes = append $hashes (sha256sum .) }}
{{- end }}
{{- uniq $hashes | join " " }}
{{- end }}

{{/* A quantity in bytes. Kubernetes rewrites quantities, such as 1.5Gi as 1536Mi. */}}
{{- define "quorate.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (toString . | trimSuffix $unit) (get $units $unit | default 1) | int64 }}
{{- end }}

{{/* What this generation begins with; empty for a new cluster. */}}
{{- define "quorate.origin" -}}
{{ .Values.restore.from }}{{ if .Values.restore.from }} {{ toJson .Values.restore.at }}{{ end }}{{ .Values.recover.claim }}
{{- end }}

{{/* The name of all nodes, and the domain of each. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain of the names that nodes advertise. */}}
{{- define "quorate.advertisedDomain" -}}
{{ (.Values.multiCluster).domain | default (include "quorate.domain" .) }}
{{- end }}

{{/* The advertised names of the pods of `voters`, with commas. */}}
{{- define "quorate.ownHosts" -}}
{{- range $at := until (int .Values.voters.replicas) }}
{{- if $at }},{{ end }}{{ include "quorate.voters" $ }}-{{ $at }}.{{ include "quorate.advertisedDomain" $ }}
{{- end }}
{{- end }}

{{/* The endpoints for clients, with commas: this release's first, then the voters of other Kubernetes clusters. */}}
{{- define "quorate.endpoints" -}}
{{- $hosts := concat (include "quorate.ownHosts" . | splitList ",") ((.Values.multiCluster).peers | default list) | uniq -}}
https://{{ join ":50051,https://" $hosts }}:50051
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

{{/* The variables of a client of the cluster. Takes the root and the Secret of its key. */}}
{{- define "quorate.client" -}}
- { name: QUORATE_ENDPOINT, value: {{ include "quorate.endpoints" (first .) | quote }} }
- { name: QUORATE_CA, value: /etc/quorate/ca/ca.crt }
- name: QUORATE_KEY
  valueFrom: { secretKeyRef: { name: {{ last . | quote }}, key: key } }
{{- end }}

{{/* The CA, and not the key of the nodes. */}}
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
{{- $any := include "quorate.anyAddress" $ }}
{{- $settings := dict
  "data_dir" "/var/lib/quorate"
  "client.listen" (print $any ":50051")
  "client.tls_certificate" "/etc/quorate/tls/tls.crt"
  "client.tls_key" "/etc/quorate/tls/tls.key"
  "gateway.listen" (print $any ":8443")
  "peer.listen" (print $any ":50151")
  "peer.tls_certificate" "/etc/quorate/tls/tls.crt"
  "peer.tls_key" "/etc/quorate/tls/tls.key"
  "peer.tls_ca" "/etc/quorate/tls/ca.crt"
  "metrics.listen" (print $any ":9464")
  "log.format" "json" }}
{{- with (last .).region }}{{ $_ := set $settings "node.region" . }}{{ end }}
{{- if $.Values.keys.fileSecret }}{{ $_ := set $settings "client.key_file" "/etc/quorate/keys/keys.toml" }}{{ end }}
{{- if $.Values.membership.automatic }}
{{- $peers := list }}
{{- range ($.Values.multiCluster).peers | default (include "quorate.ownHosts" $ | splitList ",") }}
{{- $peers = append $peers (print . ":50151") }}
{{- end }}
{{- $_ := set $settings "cluster.peers" $peers }}
{{- end }}
{{- range $section, $own := $.Values.settings }}
{{- if not (kindIs "map" $own) }}{{ fail (printf "settings.%s must be a section with settings in it" $section) }}{{ end }}
{{- range $key, $value := $own }}{{ $_ := set $settings (printf "%s.%s" $section $key) $value }}{{ end }}
{{- end }}
{{- /* JSON of strings, numbers and lists is TOML, and has no exponents in whole numbers. */}}
{{- range $key, $value := $settings -}}
{{ $key }} = {{ toJson $value }}
{{ end }}
{{- end }}

{{/* The parts that all pods share. A workload's own settings override those of `pod` in the values. */}}

{{/* Takes the root, the workload's settings, the chart's labels as YAML, and the chart's annotations. */}}
{{- define "quorate.podMetadata" -}}
{{- $common := (first .).Values.pod | default dict }}
{{- $own := index . 1 -}}
labels: {{ merge (fromYaml (index . 2)) ($own.labels | default dict) ($common.labels | default dict) | toJson }}
{{- with merge (last .) ($own.annotations | default dict) ($common.annotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes the root, the workload's settings, and the chart's defaults for `affinity` and `topologySpreadConstraints`. */}}
{{- define "quorate.pod" -}}
{{- $common := (first .).Values.pod | default dict }}
{{- $own := index . 1 }}
{{- $defaults := last . -}}
# Kubernetes would set variables named after the services, which begin as those of the configuration do.
enableServiceLinks: false
{{- with $own.securityContext | default $common.securityContext }}
securityContext: {{ toJson . }}
{{- else }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "topologySpreadConstraints" "hostAliases" }}
{{- with coalesce (get $own $key) (get $common $key) (get $defaults $key) }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with $own.serviceAccount }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- /* Kind by kind, so that a nodeAffinity does not allow two voters on one machine. */}}
{{- $affinity := dict }}
{{- range list $defaults $common $own }}
{{- range $kind, $rules := .affinity }}{{ $_ := set $affinity $kind $rules }}{{ end }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes the root and the workload's settings, and perhaps the container's name and one more entry of envFrom. */}}
{{- define "quorate.container" -}}
{{- $ := first . }}
{{- $common := $.Values.pod | default dict }}
{{- $own := index . 1 }}
{{- $more := slice . 2 | first | default dict }}
{{- /* YAML has already turned 1.10 into 1.1, 2.0 into 2, and rounded long numbers. Those of --set are exact, and have another type. */}}
{{- $tag := $.Values.image.tag }}
{{- if kindIs "float64" $tag }}
{{- if or (ne $tag (floor $tag)) (lt $tag 10.0) (ge $tag 1e15) }}
{{- fail (printf "image.tag was read as the number %s, which may not be what you wrote: put the tag in quotes" (toJson $tag)) }}
{{- end }}
{{- $tag = int64 $tag }}
{{- end -}}
name: {{ $more.name | default "quorate" }}
image: {{ $own.image | default (printf "%s:%v" $.Values.image.repository ($tag | default $.Chart.AppVersion)) | quote }}
imagePullPolicy: {{ $.Values.image.pullPolicy }}
{{- with $own.containerSecurityContext | default $common.containerSecurityContext }}
securityContext: {{ toJson . }}
{{- else }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}
{{- with mergeOverwrite (deepCopy ($common.resources | default dict)) ($own.resources | default dict) }}
resources: {{ toJson . }}
{{- end }}
{{- $sources := compact (list $more.envFrom) }}
{{- with $own.envFromSecret }}{{ $sources = append $sources (dict "secretRef" (dict "name" .)) }}{{ end }}
{{- with $sources }}
envFrom: {{ toJson . }}
{{- end }}
{{- end }}

{{/*
The user's entries of a list, as YAML to append to the chart's. Takes the root, the key of the list, and the settings of one or more
workloads. An entry replaces an earlier one with the same path or name.
*/}}
{{- define "quorate.extra" -}}
{{- $key := index . 1 }}
{{- $order := list }}
{{- $entries := dict }}
{{- range prepend (slice . 2) (first .).Values.pod }}
{{- range get (. | default dict) $key | default list }}
{{- $id := .mountPath | default .name }}
{{- $order = append $order $id }}
{{- $_ := set $entries $id . }}
{{- end }}
{{- end }}
{{- range uniq $order }}
- {{ get $entries . | toJson }}
{{- end }}
{{- end }}

{{/* The user's init containers, for a pod without any of the chart. Takes the root and the settings of one or more workloads. */}}
{{- define "quorate.initContainers" -}}
{{- with include "quorate.extra" (concat (list (first .) "extraInitContainers") (rest .)) -}}
initContainers: {{- . | indent 2 }}
{{- end }}
{{- end }}

{{/* The user's arguments. `quote` alone would write 1000000 as 1e+06. */}}
{{- define "quorate.args" -}}
{{- range . }}
- {{ kindIs "string" . | ternary . (toJson .) | quote }}
{{- end }}
{{- end }}

{{/* The beginning of a Service for clients, up to its selector and ports. Takes its name and the workload's `service`. */}}
{{- define "quorate.service" -}}
{{- $own := last . | default dict -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ first . }}
  {{- range $key, $value := pick $own "annotations" "labels" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
spec:
  {{- range $key, $value := omit $own "annotations" "labels" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* The settings of a job that mounts no data, as JSON. Such a job runs on the machines of the voters by default. */}}
{{- define "quorate.jobSettings" -}}
{{- $own := dict "image" .Values.podReplacement.image }}
{{- range list (pick .Values.voters "nodeSelector" "tolerations") .Values.jobs }}
{{- range $key, $value := . }}{{ if $value }}{{ $_ := set $own $key $value }}{{ end }}{{ end }}
{{- end }}
{{- toJson $own }}
{{- end }}

{{/* A default of "quorate.pod" that spreads pods, as YAML. Takes a topology key and the pods' labels. */}}
{{- define "quorate.spread" -}}
topologySpreadConstraints:
  - topologyKey: {{ first . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- last . | nindent 8 }}
{{- end }}

{{/* The host of every listener. */}}
{{- define "quorate.anyAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{/* A volume for unencrypted data that need not outlive its pod. Takes the root and the volume's name. */}}
{{- define "quorate.scratchVolume" -}}
{{ merge (dict "name" (last .)) ((first .).Values.scratchVolume | default (dict "emptyDir" dict)) | toJson }}
{{- end }}

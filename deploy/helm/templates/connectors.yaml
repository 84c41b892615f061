{{- range $component, $all := dict "connect" .Values.connectors "out" .Values.outputs }}
{{- range $key, $own := $all }}
{{- $name := printf "%s-%s-%s" (include "quorate.name" $) $component $key }}
{{- $labels := include "quorate.labels" (list $ $component $key) }}
{{- $extraEnv := include "quorate.extra" (list $ "extraEnv" $own) }}
{{- /* YAML reads an unquoted `off` as false. */}}
{{- $maxSilence := eq (toString $own.maxSilence) "false" | ternary "off" $own.maxSilence }}
{{- $needsChoice := or (eq $component "connect") (regexMatch `(?m)^\s*["']?permissions["']?\s*=` (toString $own.file)) }}
{{- $hasChoice := or $maxSilence (contains "--max-silence" (toJson $own.args)) (contains `"QUORATE_MAX_SILENCE"` $extraEnv) }}
{{- if and $needsChoice (not $hasChoice) }}
{{- fail (printf "%s needs maxSilence: how long its data may be out of date before queries on it fail, such as 15m. With off, queries never fail for that reason, and revoked access lasts as long as an outage does" $key) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  {{ $key }}.toml: {{ required (printf "%s needs file" $key) $own.file | quote }}
---
# One is active, and another takes over when it stops.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 2 $own | int }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      {{- include "quorate.podMetadata" (list $ $own $labels (dict "checksum/file" (sha256sum $own.file))) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $own dict) | nindent 6 }}
      automountServiceAccountToken: false
      {{- include "quorate.initContainers" (list $ $own) | nindent 6 }}
      containers:
        - {{- include "quorate.container" (list $ $own) | nindent 10 }}
          args:
            - connect
            {{- if eq $component "out" }}
            - out
            {{- end }}
            - run
            - /etc/quorate/file/{{ $key }}.toml
            - --metrics={{ include "quorate.anyAddress" $ }}:9464
            {{- include "quorate.args" $own.args | indent 12 }}
          env: {{- include "quorate.client" (list $ (required (printf "%s needs keySecret" $key) $own.keySecret)) | nindent 12 }}
            {{- with $maxSilence }}
            - { name: QUORATE_MAX_SILENCE, value: {{ quote . }} }
            {{- end }}
            {{- indent 12 $extraEnv }}
          ports: [{ name: metrics, containerPort: 9464 }]
          volumeMounts:
            - { name: ca, mountPath: /etc/quorate/ca, readOnly: true }
            - { name: file, mountPath: /etc/quorate/file, readOnly: true }
            {{- include "quorate.extra" (list $ "extraVolumeMounts" $own) | indent 12 }}
      volumes:
        {{- include "quorate.extra" (list $ "extraVolumes" $own) | indent 8 }}
        - {{- include "quorate.caVolume" $ | nindent 10 }}
        - { name: file, configMap: { name: {{ $name }} } }
{{- end }}
{{- end }}

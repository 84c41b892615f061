{{- with $backup := .Values.backup }}
{{- if $backup.to }}
{{- if not (contains "://" $backup.to) }}{{ fail "backup.to must be a bucket, such as s3://BUCKET/PATH: a pod keeps no files" }}{{ end }}
{{- if not (or $backup.keySecret $.Values.keys.operator) }}{{ fail "without the operator's key, the backup needs backup.keySecret" }}{{ end }}
{{- $labels := include "quorate.labels" (list $ "backup") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "quorate.name" $ }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ int $backup.replicas }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      {{- include "quorate.podMetadata" (list $ $backup $labels dict) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $backup (include "quorate.spread" (list "kubernetes.io/hostname" $labels) | fromYaml)) | nindent 6 }}
      automountServiceAccountToken: false
      {{- include "quorate.initContainers" (list $ $backup) | nindent 6 }}
      containers:
        - {{- include "quorate.container" (list $ $backup) | nindent 10 }}
          args:
            - backup
            - run
            - {{ print "--to=" $backup.to | quote }}
            - --keep={{ $backup.keep }}
            - --full-every={{ $backup.baseEvery }}
            {{- with $backup.replaceCluster }}
            - {{ print "--replace-cluster=" . | quote }}
            {{- end }}
            {{- range $backup.encryptTo }}
            - {{ print "--encrypt-to=" . | quote }}
            {{- end }}
          env: {{- include "quorate.client" (list $ ($backup.keySecret | default (include "quorate.operatorSecret" $))) | nindent 12 }}
            {{- include "quorate.extra" (list $ "extraEnv" $backup) | indent 12 }}
          volumeMounts:
            - { name: ca, mountPath: /etc/quorate/ca, readOnly: true }
            - { name: scratch, mountPath: /tmp }
            {{- include "quorate.extra" (list $ "extraVolumeMounts" $backup) | indent 12 }}
      volumes:
        {{- include "quorate.extra" (list $ "extraVolumes" $backup) | indent 8 }}
        - {{- include "quorate.caVolume" $ | nindent 10 }}
        - {{ include "quorate.scratchVolume" (list $ "scratch") }}
{{- end }}
{{- end }}

{{- $name := include "quorate.name" . }}
{{- if .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.metrics.labels }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  # The rules know the jobs quorate, quorate-edge, quorate-connect and quorate-out, and tell clusters apart by `cluster`.
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - { sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component], targetLabel: job, replacement: quorate-$1 }
        - { sourceLabels: [job], regex: quorate-node, targetLabel: job, replacement: quorate }
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
        - { targetLabel: cluster, replacement: {{ $name }} }
    {{- range $key, $edge := .Values.edges }}
    - port: edge
      {{- with $edge.metricsKeySecret | default $edge.clientKeySecret }}
      authorization:
        credentials: { name: {{ quote . }}, key: key }
      {{- end }}
      {{- with $edge.tlsSecret }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ quote . }}, key: ca.crt } }
        serverName: {{ $name }}-edge-{{ $key }}.{{ $.Release.Namespace }}.svc
      {{- end }}
      relabelings:
        - { sourceLabels: [__meta_kubernetes_pod_name], regex: "{{ $name }}-edge-{{ $key }}-[0-9]+", action: keep }
        - { targetLabel: job, replacement: quorate-edge }
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
        - { targetLabel: cluster, replacement: {{ $name }} }
    {{- end }}
{{- end }}
{{- if .Values.metrics.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.metrics.labels }}
spec: {{- .Files.Get "alerts.yml" | nindent 2 }}
{{- end }}

{{- range $key, $edge := .Values.edges }}
{{- $name := printf "%s-edge-%s" (include "quorate.name" $) $key | include "quorate.setName" }}
{{- $labels := include "quorate.labels" (list $ "edge" $key) }}
{{- if not (or $edge.tlsSecret $edge.plaintext) }}{{ fail (printf "edges.%s needs tlsSecret, or plaintext: true" $key) }}{{ end }}
{{- /* Keys may also come by `args` or by variables; the edge itself refuses to start without any. */}}
{{- $settings := list $edge.args (include "quorate.extra" (list $ "extraEnv" $edge)) | toJson }}
{{- $hasOwnKeys := or $edge.envFromSecret (regexMatch "(?i)client.key|key.file|tls.ca|allow.anonymous|--config|EDGE_CONFIG" $settings) }}
{{- if not (or $edge.clientKeySecret $edge.allowAnonymous $hasOwnKeys) }}
{{- fail (printf "edges.%s would answer anybody: set clientKeySecret, or allowAnonymous: true if a service mesh authenticates its callers" $key) }}
{{- end }}
{{- $scheme := $edge.tlsSecret | empty | ternary "HTTP" "HTTPS" }}
---
{{ include "quorate.service" (list $name $edge.service) }}
  selector: {{- $labels | nindent 4 }}
  ports: [{ name: edge, port: 50201, targetPort: edge }]
---
# An edge is known to the cluster by the name of its pod, so the names must stay.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ dig "replicas" 2 $edge | int }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      {{- include "quorate.podMetadata" (list $ $edge $labels dict) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $edge dict) | nindent 6 }}
      automountServiceAccountToken: false
      {{- include "quorate.initContainers" (list $ $edge) | nindent 6 }}
      containers:
        - {{- include "quorate.container" (list $ $edge) | nindent 10 }}
          args:
            - edge
            - run
            - --listen={{ include "quorate.anyAddress" $ }}:50201
            - --data-dir=/var/lib/quorate/edge
            {{- range $edge.questions }}
            - {{ print "--permission=" . | quote }}
            {{- end }}
            {{- if $edge.tlsSecret }}
            - --tls-certificate=/etc/quorate/tls/tls.crt
            - --tls-key=/etc/quorate/tls/tls.key
            {{- else }}
            - --plaintext
            {{- end }}
            {{- if $edge.allowAnonymous }}
            - --allow-anonymous
            {{- end }}
            {{- include "quorate.args" $edge.args | indent 12 }}
          env: {{- include "quorate.client" (list $ (required (printf "edges.%s needs keySecret" $key) $edge.keySecret)) | nindent 12 }}
            {{- with $edge.clientKeySecret }}
            - name: QUORATE_EDGE_CLIENT_KEYS
              valueFrom: { secretKeyRef: { name: {{ quote . }}, key: key } }
            {{- end }}
            {{- include "quorate.extra" (list $ "extraEnv" $edge) | indent 12 }}
          ports: [{ name: edge, containerPort: 50201 }]
          readinessProbe:
            httpGet: { path: /readyz, port: edge, scheme: {{ $scheme }} }
            periodSeconds: 5
          volumeMounts:
            - { name: ca, mountPath: /etc/quorate/ca, readOnly: true }
            - { name: copy, mountPath: /var/lib/quorate }
            {{- if $edge.tlsSecret }}
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
            {{- end }}
            {{- include "quorate.extra" (list $ "extraVolumeMounts" $edge) | indent 12 }}
      volumes:
        {{- include "quorate.extra" (list $ "extraVolumes" $edge) | indent 8 }}
        - {{- include "quorate.caVolume" $ | nindent 10 }}
        - {{ include "quorate.scratchVolume" (list $ "copy") }}
        {{- with $edge.tlsSecret }}
        - { name: tls, secret: { secretName: {{ quote . }}, defaultMode: 0440 } }
        {{- end }}
{{- end }}

{{- /* Not in generation.yaml, which `kubectl apply` gets first: a restore that fails must leave the old cluster able to start. */}}
{{- $generation := int .Values.generation }}
{{- range $earlier := untilStep 1 $generation 1 }}
---
# Keeps the pods of that generation from starting. As a hook, it outlasts `helm rollback`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.nodeSet" (list $ $earlier "") }}-abandoned
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "1"
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/sync-wave: "-1"
data: { by: {{ quote $generation }} }
{{- end }}

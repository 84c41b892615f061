{{- if .Values.membership.automatic }}
{{- $name := printf "%s-first-install" (include "quorate.name" .) }}
{{- if and .Values.membership.formOnInstall (eq (int .Values.generation) 1) (not .Values.restore.from) (not .Values.recover.claim) }}
# While it exists, empty voters may form a new cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-install
data:
  form: "true"
{{- if not .Values.podReplacement.enabled }}
{{- fail "membership.formOnInstall needs podReplacement.enabled: its job waits until the cluster is formed" }}
{{- end }}
{{- end }}
---
# Takes it away again, after the job has seen the cluster: a hook replaces an object of its name, and is then deleted itself.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,pre-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

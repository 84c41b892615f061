{{- /*
Empty voters may form a cluster only once: after a loss of all volumes, they must wait for a restore. A tool that renders the chart
applies the permission again and again, and so does a rollback to the first revision. So the fact that the cluster exists is not
rendered: the job that replaces pods writes it into a ConfigMap, whose value overrides the permission.
*/}}
{{- $name := include "quorate.name" . }}
{{- $voters := include "quorate.voters" . }}
{{- $namespace := .Release.Namespace }}
# Gets `form: "false"` once the cluster exists.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $voters }}-formed
{{- if and .Values.membership.automatic .Values.membership.formOnInstall (eq (int .Values.generation) 1) }}
{{- $permits := .Release.IsInstall }}
{{- if not $permits }}
{{- /* An upgrade may correct an install that has failed. */}}
{{- $pending := lookup "v1" "ConfigMap" $namespace (print $name "-may-form") }}
{{- $ready := dig "status" "readyReplicas" 0 (lookup "apps/v1" "StatefulSet" $namespace $voters) }}
{{- $permits = and $pending (not $ready) (not (lookup "v1" "ConfigMap" $namespace (print $voters "-formed")).data) }}
{{- end }}
{{- if not .Values.podReplacement.enabled }}
{{- fail "membership.formOnInstall needs podReplacement.enabled: its job records that the cluster is formed" }}
{{- end }}
{{- if $permits }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-may-form
data:
  QUORATE_CLUSTER_FORM: "true"
{{- end }}
{{- end }}

{{- if .Values.podReplacement.enabled }}
{{- $name := printf "%s-replace-pods" (include "quorate.name" .) }}
{{- $voters := include "quorate.voters" . }}
{{- $pods := list }}
{{- range until (int .Values.voters.replicas) }}{{ $pods = append $pods (printf "%s-%d" $voters .) }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $voters }}] }
  - { apiGroups: [""], resources: [pods], verbs: [get], resourceNames: {{ toJson $pods }} }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }} }]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
spec:
  backoffLimit: 0
  # A drain of its machine is no failure.
  podFailurePolicy:
    rules: [{ action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }]
  template:
    metadata:
      labels: {{- include "quorate.labels" (list $ "job") | nindent 8 }}
    spec:
      {{- include "quorate.pod" (list $ .Values.voters) | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      containers:
        - {{- include "quorate.container" (list $ .Values.podReplacement) | nindent 10 }}
          args: [cluster, replace-pods, {{ $voters }}, --timeout, {{ .Values.podReplacement.timeout | quote }}]
{{- end }}

{{- if .Values.podReplacement.enabled }}
{{- $name := printf "%s-replace-pods" (include "quorate.name" .) }}
{{- $voters := include "quorate.voters" . }}
{{- $own := include "quorate.jobSettings" . | fromJson }}
{{- $labels := include "quorate.labels" (list $ "job") }}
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
  - { apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }} }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }} }
  - { apiGroups: [""], resources: [configmaps], verbs: [patch], resourceNames: [{{ $voters }}-formed] }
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
  name: {{ include "quorate.jobName" (list $ "replace-pods") }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    # Not PostSync, which waits until all pods are ready: the job may have to replace one that never starts.
    argocd.argoproj.io/hook: Sync
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  # A drain of its machine is no failure.
  podFailurePolicy:
    rules: [{ action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }]
  template:
    metadata: {{- include "quorate.podMetadata" (list $ $own $labels dict) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $own dict) | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      {{- include "quorate.initContainers" (list $ $own) | nindent 6 }}
      containers:
        - {{- include "quorate.container" (list $ $own) | nindent 10 }}
          {{- $args := list "cluster" "replace-pods" $voters "--timeout" (toString .Values.podReplacement.timeout) }}
          {{- with $peers := (.Values.multiCluster).peers }}
          {{- $listed := 0 }}
          {{- range include "quorate.ownHosts" $ | splitList "," }}{{ if has . $peers }}{{ $listed = add1 $listed }}{{ end }}{{ end }}
          {{- $args = concat $args (list "--voters" (toString $listed)) }}
          {{- end }}
          args: {{ toJson $args }}
          # A variable and not a flag, so that an image of 1.0.0 still runs.
          env:
            - { name: QUORATE_FORMED_CONFIGMAP, value: {{ $voters }}-formed }
            {{- include "quorate.extra" (list $ "extraEnv" $own) | indent 12 }}
          {{- with include "quorate.extra" (list $ "extraVolumeMounts" $own) }}
          volumeMounts: {{- . | indent 12 }}
          {{- end }}
      {{- with include "quorate.extra" (list $ "extraVolumes" $own) }}
      volumes: {{- . | indent 8 }}
      {{- end }}
---
# Refuses fewer voters where no template can: `helm rollback` renders nothing anew, and Argo CD renders without the cluster.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quorate.jobName" (list $ "check-voters") }}
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback
    argocd.argoproj.io/hook: PreSync
spec:
  backoffLimit: 0
  # A pod whose image cannot be pulled never fails, and Argo CD would wait for ever.
  activeDeadlineSeconds: 300
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {{- include "quorate.podMetadata" (list $ $own $labels dict) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $own dict) | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "quorate.initContainers" (list $ $own) | nindent 6 }}
      containers:
        - {{- include "quorate.container" (list $ $own) | nindent 10 }}
          env:
            - { name: QUORATE_ENDPOINT, value: {{ include "quorate.endpoints" $ | quote }} }
            - { name: QUORATE_CA, value: /etc/quorate/ca/ca.crt }
            - name: QUORATE_KEY
              valueFrom: { secretKeyRef: { name: {{ include "quorate.operatorSecret" $ | quote }}, key: key, optional: true } }
            {{- include "quorate.extra" (list $ "extraEnv" $own) | indent 12 }}
          # If the membership cannot be read, as before the first sync, every pod that has an address counts as a voter.
          command:
            - sh
            - -c
            - |
              status=$(quorate cluster status --json) || status=
              for pod; do
                  host=$pod.{{ include "quorate.advertisedDomain" . }}
                  case $status in
                      *"\"peer_address\":\"$host:"*) echo "$pod would lose its pod and stay a voter, which can cost the quorum" ;;
                      "") getent hosts "$host" || continue; echo "the membership cannot be read, so $pod may still be a voter" ;;
                      *) continue ;;
                  esac
                  echo "first run quorate cluster remove for it: see Scale up or down in docs/operate/kubernetes.md"
                  echo "if helm history now shows pending-rollback, roll back to the deployed revision"
                  exit 1
              done
            - sh
            {{- range until 4 }}
            - {{ $voters }}-{{ add $.Values.voters.replicas . }}
            {{- end }}
          volumeMounts:
            - { name: ca, mountPath: /etc/quorate/ca, readOnly: true }
            {{- include "quorate.extra" (list $ "extraVolumeMounts" $own) | indent 12 }}
      volumes:
        {{- include "quorate.extra" (list $ "extraVolumes" $own) | indent 8 }}
        - {{- include "quorate.caVolume" $ | nindent 10 }}
            # Before the first sync, there is neither a Secret nor a node.
            optional: true
{{- end }}

{{- /*
Fills the first volume of a new generation, before its pods exist; they join that node.

Helm orders only hooks, so for Helm the job is a hook, and so is the claim, once, while it does not exist. Other tools delete and
repeat hooks by rules of their own. For them both are plain objects, which Argo CD applies together, in a wave before the nodes.
*/}}
{{- $voters := include "quorate.voters" . }}
{{- $claim := printf "data-%s-0" $voters }}
{{- $restore := .Values.restore }}
{{- $recover := .Values.recover }}
{{- if and $restore.from $recover.claim }}{{ fail "set restore.from or recover.claim, not both" }}{{ end }}
{{- $generation := int .Values.generation }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $voters }}
{{- $abandoned := printf "%s-abandoned" $voters }}
{{- if lookup "v1" "ConfigMap" .Release.Namespace $abandoned }}
{{- fail (printf "generation %d was given up for a later one, whose writes and revocations it lacks: keep `generation` in your values. To go back all the same, delete the later nodes and the ConfigMap %s" $generation $abandoned) }}
{{- end }}
{{- $origin := include "quorate.origin" . }}
{{- if and $origin (or (eq $generation 1) (and $running (ne $origin (dig "metadata" "annotations" "quorate-origin" "" $running)))) }}
{{- fail (printf "a restore or a recovery begins a new generation: set `generation: %d`" (add1 $generation)) }}
{{- end }}
{{- if and $origin (not $running) }}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-1" $voters) }}
{{- fail (printf "generation %d has had its nodes: raise it for another restore or recovery, or remove those settings" $generation) }}
{{- end }}
{{- $isHook := include "quorate.seesCluster" . }}
{{- $own := merge (pick (.Values.jobs | default dict) "annotations" "labels") (omit .Values.voters "annotations" "labels") }}
{{- $_ := set $own "envFromSecret" .Values.backup.envFromSecret }}
{{- $_ := set $own "serviceAccount" (.Values.backup.serviceAccount | default $own.serviceAccount) }}
{{- /* What the backup needs to reach its bucket, a restore needs too. */}}
{{- $bucket := pick (.Values.backup | default dict) "extraEnv" "extraVolumes" "extraVolumeMounts" }}
{{- $_ := set $own "hostAliases" (.Values.backup.hostAliases | default $own.hostAliases) }}
{{- $purpose := $restore.from | empty | ternary "recover" "restore" }}
{{- $pods := (lookup "v1" "Pod" .Release.Namespace "").items | default list }}
{{- range $pods }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (eq (get $labels "app.kubernetes.io/name") "quorate") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (get $labels "app.kubernetes.io/component") "node") }}
{{- fail (printf "the pod %s of the old cluster still exists, and may accept writes that the new one would lack. Delete its StatefulSet (the volumes stay), and wait until the pods are gone" .metadata.name) }}
{{- end }}
{{- end }}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  labels: {{- include "quorate.labels" (list $ "node" $voters) | nindent 4 }}
  annotations:
    {{- if $isHook }}
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    # In place of the default, which would delete a claim of this name.
    helm.sh/hook-delete-policy: hook-failed
    {{- else }}
    argocd.argoproj.io/sync-wave: "-2"
    # The claim stays when `restore` or `recover` is taken out of the values.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
    {{- end }}
    helm.sh/resource-policy: keep
spec: {{- include "quorate.claim" .Values.voters | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  labels: {{- include "quorate.labels" (list $ "job") | nindent 4 }}
  {{- if $isHook }}
  name: {{ $voters }}-{{ $purpose }}
  annotations: { helm.sh/hook: "pre-install,pre-upgrade" }
  {{- else }}
  name: {{ include "quorate.jobName" (list $ $purpose) }}
  annotations: { argocd.argoproj.io/sync-wave: "-2" }
  {{- end }}
spec:
  backoffLimit: 0
  {{- if $isHook }}
  # While its pod exists, the claims that it has mounted cannot be deleted.
  ttlSecondsAfterFinished: 3600
  {{- end }}
  template:
    metadata: {{- include "quorate.podMetadata" (list $ $own (include "quorate.labels" (list $ "job")) dict) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $own dict) | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "quorate.initContainers" (list $ .Values.jobs) | nindent 6 }}
      containers:
        - {{- include "quorate.container" (list $ $own) | nindent 10 }}
          env:
            - name: FORM
              valueFrom: { configMapKeyRef: { name: {{ $voters }}-formed, key: form, optional: true } }
            {{- include "quorate.extra" (list $ "extraEnv" $bucket .Values.jobs) | indent 12 }}
          # Tools that render the chart cannot look for pods, and may repeat this job: so it looks for their names.
          command:
            - sh
            - -ec
            - |
              if [ -n "$FORM" ]; then
                  echo "generation {{ $generation }} has its cluster: take {{ $purpose }} out of the values"
                  exit 0
              fi
              # DNS remembers deleted pods for a while.
              for _ in $(seq 30); do
                  getent hosts {{ include "quorate.domain" . }} >/dev/null || break
                  echo "waiting until DNS no longer lists pods of the old cluster"
                  sleep 2
              done
              if getent hosts {{ include "quorate.domain" . }}; then
                  echo "these nodes still exist: no second cluster is made beside them" >&2
                  exit 1
              fi
              {{- if $recover.claim }}
              if [ -e /var/lib/quorate/identity ] && [ ! -e /var/lib/quorate/copying ]; then
                  echo "{{ $claim }} already has a node: raise the generation" >&2
                  exit 1
              fi
              cd /var/lib/quorate
              find . -mindepth 1 -maxdepth 1 ! -name lost+found ! -name copying -exec rm -r {} +
              touch copying
              find /old -mindepth 1 -maxdepth 1 ! -name lost+found -exec cp -R -t . {} +
              quorate "$@"
              rm copying
              {{- else }}
              exec quorate "$@"
              {{- end }}
            - sh
          args:
            {{- if $restore.from }}
            - restore
            - {{ print "--from=" $restore.from | quote }}
            {{- with $restore.at }}
            - {{ toJson . | trimAll "\"" | print "--at=" | quote }}
            {{- end }}
            {{- if $restore.identitySecret }}
            - --decrypt-with=/etc/quorate/identity/identity
            {{- end }}
            {{- else }}
            - recover
            {{- with $recover.abandonCluster }}
            - {{ print "--abandon-cluster=" . | quote }}
            {{- end }}
            {{- end }}
            - --data-dir=/var/lib/quorate
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: scratch, mountPath: /tmp }
            {{- if $recover.claim }}
            - { name: old, mountPath: /old, readOnly: true }
            {{- else if $restore.identitySecret }}
            - { name: identity, mountPath: /etc/quorate/identity, readOnly: true }
            {{- end }}
            {{- include "quorate.extra" (list $ "extraVolumeMounts" $bucket .Values.jobs) | indent 12 }}
      volumes:
        {{- include "quorate.extra" (list $ "extraVolumes" $bucket .Values.jobs) | indent 8 }}
        - { name: data, persistentVolumeClaim: { claimName: {{ $claim }} } }
        - {{ include "quorate.scratchVolume" (list $ "scratch") }}
        {{- if $recover.claim }}
        - { name: old, persistentVolumeClaim: { claimName: {{ quote $recover.claim }}, readOnly: true } }
        {{- else if $restore.identitySecret }}
        - { name: identity, secret: { secretName: {{ quote $restore.identitySecret }}, defaultMode: 0440 } }
        {{- end }}
{{- end }}

{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled: false has an effect only as the `condition` of a dependency: name it in the Chart.yaml of the parent chart" }}
{{- end }}
{{- $name := include "quorate.name" . }}
{{- $voters := include "quorate.voters" . }}
{{- $domain := include "quorate.advertisedDomain" . }}
{{- /*
A removed node is not ready, but neither is a voter that is down. So the operator confirms the removal by deleting the claim.
After `kubectl delete statefulset --cascade=orphan`, only the pods tell how many voters there are.
*/}}
{{- $pods := dict }}
{{- range until (dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $voters) | int) }}
{{- $_ := set $pods (printf "%s-%d" $voters .) dict }}
{{- end }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if eq (dig "metadata" "labels" "quorate-group" "" .) $voters }}{{ $_ := set $pods .metadata.name . }}{{ end }}
{{- end }}
{{- range $podName, $pod := $pods }}
{{- if ge (trimPrefix (print $voters "-") $podName | atoi) (int $.Values.voters.replicas) }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" $podName) }}
{{- $mayVote := and $claim (not $claim.metadata.deletionTimestamp) }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $mayVote = true }}{{ end }}
{{- end }}
{{- if $mayVote }}
{{- fail (printf "%s would lose its pod and may stay a voter, which can cost the quorum. First run `quorate cluster remove` for it. Only when `quorate cluster status` no longer lists it and the pod is not ready, delete its volume claim: see \"Scale up or down\" in docs/operate/kubernetes.md" $podName) }}
{{- end }}
{{- end }}
{{- end }}
{{- if not (or .Values.keys.operator .Values.keys.fileSecret) }}
{{- fail "nodes need a key: set keys.fileSecret, or keys.operator" }}
{{- end }}
{{- $multiCluster := .Values.multiCluster | default dict }}
{{- if $multiCluster.peers }}
{{- if not $multiCluster.domain }}
{{- fail "multiCluster.peers needs multiCluster.domain: other Kubernetes clusters cannot resolve the names of this one" }}
{{- end }}
{{- if or (not (or .Values.tls.secret .Values.tls.issuer)) (and .Values.keys.operator (not .Values.keys.operatorSecret)) }}
{{- fail "all releases of multiCluster.peers need the same CA and keys: set tls.secret or tls.issuer, and keys.operatorSecret" }}
{{- end }}
{{- if and .Values.networkPolicy (not $multiCluster.peerCidrs) }}
{{- fail "the NetworkPolicy would keep the other releases' nodes out: set multiCluster.peerCidrs, or networkPolicy: false" }}
{{- end }}
{{- $own := include "quorate.ownHosts" . }}
{{- range $multiCluster.peers }}
{{- if and (eq (splitn "." 2 .)._1 $domain) (not (has . (splitList "," $own))) }}
{{- fail (printf "multiCluster.peers lists %s, but the voters in that domain are %s" . $own) }}
{{- end }}
{{- end }}
{{- end }}
# Names for the single nodes. Those that wait are not ready, and have to find each other all the same.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.labels" (list $ "node") | nindent 4 }}
  ports:
    - { name: grpc, port: 50051, targetPort: grpc, appProtocol: tls }
    - { name: peer, port: 50151, targetPort: peer }

{{- $groups := dict "" .Values.voters }}
{{- range $region, $own := .Values.learners }}
{{- if or (eq $region "peers") (and (hasPrefix "edge-" $region) (hasKey ($.Values.edges | default dict) (trimPrefix "edge-" $region))) }}
{{- fail (printf "learners.%s would have the name of another Service: rename the entry, and set its `region`" $region) }}
{{- end }}
{{- $_ := set $groups (printf "-%s" $region) (mergeOverwrite (deepCopy (omit $.Values.voters "nodeSelector" "affinity" "service")) (dict "region" $region) ($own | default dict)) }}
{{- end }}
{{- range $suffix, $group := $groups }}
{{- $set := include "quorate.nodeSet" (list $ $.Values.generation $suffix) }}
{{- $labels := include "quorate.labels" (list $ "node" $set) }}
{{- range dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" $.Release.Namespace $set) }}
{{- $size := .spec.resources.requests.storage }}
{{- if or (ne (include "quorate.bytes" $size) (include "quorate.bytes" $group.storage)) (ne (.spec.storageClassName | default "") ($group.storageClass | default "")) }}
{{- fail (printf "Kubernetes cannot change the storage (%v) or the storageClass of the StatefulSet %s. Resize its claims, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again: see \"Grow the volumes\" in docs/operate/kubernetes.md" $size $set $set) }}
{{- end }}
{{- end }}
{{- /* Two nodes on one machine fail together. */}}
{{- $apart := list (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromYaml $labels))) }}
{{- $placement := include "quorate.spread" (list "topology.kubernetes.io/zone" $labels) | fromYaml }}
{{- $_ := set $placement "affinity" (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" $apart)) }}
{{- $permission := dict }}
{{- if and $.Values.membership.automatic (not $suffix) (eq (int $.Values.generation) 1) }}
{{- $permission = dict "envFrom" (dict "configMapRef" (dict "name" (print $name "-may-form") "optional" true)) }}
{{- end }}
---
# For clients. It selects the pods of one generation, so it never has two clusters behind it.
{{ include "quorate.service" (list (print $name $suffix) $group.service) }}
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: grpc, port: 50051, targetPort: grpc, appProtocol: tls }
    - { name: https, port: 8443, targetPort: https }
---
# Drains take one node at a time. With three voters a second one would be the majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $set }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  labels: {{- $labels | nindent 4 }}
  annotations: { quorate-origin: {{ include "quorate.origin" $ | quote }} }
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ int $group.replicas }}
  # A node is ready only as a member, and the cluster is formed of nodes that wait: all of them have to be there.
  podManagementPolicy: Parallel
  {{- if not $suffix }}
  # A rolling update would stop a voter while another one is down.
  updateStrategy: { type: OnDelete }
  {{- end }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  template:
    metadata:
      # The configuration is here and not in a ConfigMap, so that a pod keeps its own until it is replaced.
      {{- $configuration := dict "configuration" (include "quorate.configuration" (list $ $group)) }}
      {{- include "quorate.podMetadata" (list $ $group $labels $configuration) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ $group $placement) | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add 30 (int $group.shutdownDelaySeconds) }}
      initContainers:
        - {{- include "quorate.container" (list $ $group (dict "name" "generation")) | nindent 10 }}
          command:
            - sh
            - -c
            - |
              test -z "$BY" || { echo "generation $BY has replaced this one: keep it in the values"; exit 1; }
              test ! -e /var/lib/quorate/copying || { echo "the recovery of this volume is unfinished"; exit 1; }
          env:
            - name: BY
              valueFrom: { configMapKeyRef: { name: {{ $voters }}-abandoned, key: by, optional: true } }
          volumeMounts: [{ name: data, mountPath: /var/lib/quorate }]
        {{- include "quorate.extra" (list $ "extraInitContainers" $group) | indent 8 }}
      containers:
        - {{- include "quorate.container" (list $ $group $permission) | nindent 10 }}
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: QUORATE_CONFIG, value: /etc/quorate/configuration/quorate.toml }
            - { name: QUORATE_CLIENT_ADVERTISE, value: "$(POD_NAME).{{ $domain }}:50051" }
            - { name: QUORATE_PEER_ADVERTISE, value: "$(POD_NAME).{{ $domain }}:50151" }
            {{- with int $group.memoryMiB }}
            - { name: QUORATE_MEMORY_MIB, value: "{{ . }}" }
            {{- end }}
            {{- with int $group.shutdownDelaySeconds }}
            # A variable and not a key of the configuration, which older images would refuse.
            - { name: QUORATE_CLIENT_SHUTDOWN_DELAY_MS, value: "{{ mul . 1000 }}" }
            {{- end }}
            {{- if $.Values.keys.operator }}
            - name: QUORATE_KEYS
              valueFrom: { secretKeyRef: { name: {{ include "quorate.operatorSecret" $ }}, key: key } }
            {{- end }}
            {{- if $permission }}
            # Once the cluster exists, this variable overrides that of envFrom.
            - name: QUORATE_CLUSTER_FORM
              valueFrom: { configMapKeyRef: { name: {{ $voters }}-formed, key: form, optional: true } }
            {{- end }}
            {{- include "quorate.extra" (list $ "extraEnv" $group) | indent 12 }}
          ports:
            - { name: grpc, containerPort: 50051 }
            - { name: https, containerPort: 8443 }
            - { name: peer, containerPort: 50151 }
            - { name: metrics, containerPort: 9464 }
          # /openapi.json says that the process works, /healthz that it is a member and has caught up. A node that waits, or
          # catches up, must not be restarted for it.
          startupProbe:
            httpGet: { path: /openapi.json, port: https, scheme: HTTPS }
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /openapi.json, port: https, scheme: HTTPS }
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /healthz, port: https, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: configuration, mountPath: /etc/quorate/configuration, readOnly: true }
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
            {{- if $.Values.keys.fileSecret }}
            - { name: keys, mountPath: /etc/quorate/keys, readOnly: true }
            {{- end }}
            {{- include "quorate.extra" (list $ "extraVolumeMounts" $group) | indent 12 }}
      volumes:
        {{- include "quorate.extra" (list $ "extraVolumes" $group) | indent 8 }}
        - name: configuration
          downwardAPI:
            items: [{ path: quorate.toml, fieldRef: { fieldPath: "metadata.annotations['configuration']" } }]
        - name: tls
          secret: { secretName: {{ include "quorate.tlsSecret" $ }}, defaultMode: 0440 }
        {{- with $.Values.keys.fileSecret }}
        - name: keys
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "quorate.claim" $group | nindent 8 }}
{{- end }}

{{- if .Values.networkPolicy }}
---
# Only nodes have business with the port of nodes. Metrics name no object, and the other ports want a key.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.labels" (list $ "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - { port: grpc }
        - { port: https }
        - { port: metrics }
    - ports:
        - { port: peer }
      from:
        - podSelector:
            matchLabels: {{- include "quorate.labels" (list $ "node") | nindent 14 }}
        {{- range $multiCluster.peerCidrs }}
        - ipBlock: { cidr: {{ quote . }} }
        {{- end }}
{{- end }}

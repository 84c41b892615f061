apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  serviceName: quorate-peers
  replicas: 3
  # A node is ready only as a member, and the cluster is formed of nodes that wait: all of them have to be there.
  podManagementPolicy: Parallel
  # A rolling update would stop a voter while another one is down: replace-pods.yaml does it.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
  # A volume is a node. One that was deleted cannot come back, and has to be removed from the cluster.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  template:
    metadata:
      labels: { app.kubernetes.io/name: quorate }
    spec:
      # Kubernetes would set variables named after the services, which begin as those of the configuration do.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # Two voters on one machine fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: quorate }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: quorate }
      containers:
        - name: quorate
          image: quorate
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: QUORATE_CONFIG
              value: /etc/quorate/quorate.toml
            # Names of quorate-peers, which stay the same when the addresses change; the certificate must have them.
            - name: QUORATE_CLIENT_ADVERTISE
              value: $(POD_NAME).quorate-peers.$(POD_NAMESPACE).svc:50051
            - name: QUORATE_PEER_ADVERTISE
              value: $(POD_NAME).quorate-peers.$(POD_NAMESPACE).svc:50151
          ports:
            - { name: grpc, containerPort: 50051 }
            - { name: https, containerPort: 8443 }
            - { name: peer, containerPort: 50151 }
            - { name: metrics, containerPort: 9464 }
          # /openapi.json says that the process works, /healthz that it is a member and has caught up. A node that waits, or
          # catches up, must not be restarted for it. Probes speak to the gateway: those for gRPC know no TLS.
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
          # What it takes beyond that depends on the data: measure before a limit is set.
          resources:
            requests: { cpu: 500m, memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: configuration, mountPath: /etc/quorate/quorate.toml, subPath: quorate.toml, readOnly: true }
            # As folders: a file that is mounted by itself would not follow the Secret.
            - { name: keys, mountPath: /etc/quorate/keys, readOnly: true }
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
      volumes:
        - name: configuration
          configMap: { name: quorate }
        - name: keys
          secret: { secretName: quorate-keys, defaultMode: 0440 }
        - name: tls
          secret: { secretName: quorate-tls, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }

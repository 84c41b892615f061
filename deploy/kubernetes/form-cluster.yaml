# Once, when the nodes run: kubectl apply -f deploy/kubernetes/form-cluster.yaml. Not a part of the kustomization, since forming is
# nothing to be repeated with every change.
apiVersion: batch/v1
kind: Job
metadata:
  name: form-cluster
  namespace: quorate
spec:
  backoffLimit: 3
  template:
    metadata:
      labels: { app.kubernetes.io/name: quorate-form-cluster }
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: form-cluster
          image: quorate:2.0.0
          command: [form-cluster]
          args:
            - quorate-0.quorate-peers.quorate.svc
            - quorate-1.quorate-peers.quorate.svc
            - quorate-2.quorate-peers.quorate.svc
          env:
            - name: QUORATE_KEY
              valueFrom: { secretKeyRef: { name: quorate-operator, key: key } }
            - name: QUORATE_CA
              value: /etc/quorate/tls/nodes-ca.pem
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
      volumes:
        - name: tls
          secret:
            secretName: quorate-tls
            defaultMode: 0440
            # The authority, and not the key of the nodes.
            items: [{ key: nodes-ca.pem, path: nodes-ca.pem }]

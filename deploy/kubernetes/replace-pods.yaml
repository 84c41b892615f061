# After each change of the manifests: kubectl replace --force -f deploy/kubernetes/replace-pods.yaml. It replaces the pods one at a
# time, each only while all others are healthy.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: replace-pods
  namespace: quorate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: replace-pods
  namespace: quorate
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [quorate] }
  - { apiGroups: [""], resources: [pods], verbs: [get, delete] }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: replace-pods
  namespace: quorate
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: replace-pods }
subjects: [{ kind: ServiceAccount, name: replace-pods, namespace: quorate }]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: replace-pods
  namespace: quorate
spec:
  backoffLimit: 0
  # A drain of its machine is no failure.
  podFailurePolicy:
    rules: [{ action: Ignore, onPodConditions: [{ type: DisruptionTarget, status: "True" }] }]
  template:
    metadata:
      labels: { app.kubernetes.io/name: quorate-replace-pods }
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      serviceAccountName: replace-pods
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: quorate
          image: quorate:2.0.0
          # If some of the pods are learners, add --voters and the number of voters.
          args: [cluster, replace-pods, quorate]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }

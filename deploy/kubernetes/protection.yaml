# Drains take one node at a time. With three voters a second one would be the majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
---
# Only nodes have business with the port of nodes. Metrics name no object, and the other ports want a key.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: quorate }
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
            matchLabels: { app.kubernetes.io/name: quorate }

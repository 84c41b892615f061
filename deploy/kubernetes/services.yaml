# For clients. A gRPC client keeps its connection, so one name spreads clients over nodes, and not the calls of one client.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: { app.kubernetes.io/name: quorate }
spec:
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: grpc, port: 50051, targetPort: grpc, appProtocol: tls }
    - { name: https, port: 8443, targetPort: https }
---
# Names for the single nodes. Those that wait are not ready, and have to be found all the same: by each other and by who forms
# the cluster.
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
  labels: { app.kubernetes.io/name: quorate }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: grpc, port: 50051, targetPort: grpc, appProtocol: tls }
    - { name: peer, port: 50151, targetPort: peer }

# Three nodes on one machine, with TLS: docs/operate/deploying.md has the steps. They share its power and its disk; what must
# outlive the machine wants a machine for each node.
name: quorate
services:
  node-1:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: node-1:50051
      QUORATE_PEER_ADVERTISE: node-1:50151
    volumes:
      - ./secrets/node-1:/etc/quorate/tls:ro
      - node-1:/var/lib/quorate
    ports:
      - 127.0.0.1:50051:50051
      - 127.0.0.1:8443:8443
  node-2:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: node-2:50051
      QUORATE_PEER_ADVERTISE: node-2:50151
    volumes:
      - ./secrets/node-2:/etc/quorate/tls:ro
      - node-2:/var/lib/quorate
    ports:
      - 127.0.0.1:50052:50051
      - 127.0.0.1:8444:8443
  node-3:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: node-3:50051
      QUORATE_PEER_ADVERTISE: node-3:50151
    volumes:
      - ./secrets/node-3:/etc/quorate/tls:ro
      - node-3:/var/lib/quorate
    ports:
      - 127.0.0.1:50053:50051
      - 127.0.0.1:8445:8443
  form:
    extends: { file: node.yaml, service: operator }
    volumes:
      - ./secrets/node-1/nodes-ca.pem:/etc/quorate/tls/nodes-ca.pem:ro
    entrypoint: [form-cluster]
    command: [node-1, node-2, node-3]
  operator:
    extends: { file: node.yaml, service: operator }
    environment:
      QUORATE_ENDPOINT: https://node-1:50051,https://node-2:50051,https://node-3:50051
    volumes:
      - ./secrets/node-1/nodes-ca.pem:/etc/quorate/tls/nodes-ca.pem:ro
volumes:
  node-1:
  node-2:
  node-3:

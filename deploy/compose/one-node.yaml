# One node without TLS that keeps its data, for development only: docker compose --file one-node.yaml up --wait
name: quorate-development
services:
  quorate:
    image: quorate
    command: [serve]
    # Variables instead of flags, because the image's health check reads them too.
    environment:
      QUORATE_KEYS: quorate-dev
      QUORATE_CLIENT_LISTEN: 0.0.0.0:50051
      QUORATE_CLIENT_ADVERTISE: localhost:50051
      QUORATE_CLIENT_PLAINTEXT: "true"
      QUORATE_GATEWAY_LISTEN: 0.0.0.0:8443
      # Whenever its volume is empty, the node forms a new, empty cluster by itself.
      QUORATE_CLUSTER_PEERS: 127.0.0.1:50151
      QUORATE_CLUSTER_FORM: "true"
    ports:
      - 127.0.0.1:50051:50051
      - 127.0.0.1:8443:8443
    volumes:
      - quorate-data:/var/lib/quorate
volumes:
  quorate-data:

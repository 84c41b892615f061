# Two regions: three voters at home in the north, two learners in the south. No write waits for the south, and the south answers
# reads from what it has; what wants the leader goes north. Losing the south costs the north nothing. Losing the north leaves the
# south with reads that are no older than reads.max_staleness_ms, and then with none: docs/operate/deploying.md.
# The nodes reach each other over `between`; applications belong to the network of their region.
name: quorate-regions
services:
  north-1:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: north-1:50051
      QUORATE_NODE_REGION: north
      QUORATE_PEER_ADVERTISE: north-1:50151
    volumes:
      - ./secrets/north-1:/etc/quorate/tls:ro
      - north-1:/var/lib/quorate
    ports:
      - 127.0.0.1:50051:50051
      - 127.0.0.1:8443:8443
    networks: [between, north]
  north-2:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: north-2:50051
      QUORATE_NODE_REGION: north
      QUORATE_PEER_ADVERTISE: north-2:50151
    volumes:
      - ./secrets/north-2:/etc/quorate/tls:ro
      - north-2:/var/lib/quorate
    ports:
      - 127.0.0.1:50052:50051
      - 127.0.0.1:8444:8443
    networks: [between, north]
  north-3:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: north-3:50051
      QUORATE_NODE_REGION: north
      QUORATE_PEER_ADVERTISE: north-3:50151
    volumes:
      - ./secrets/north-3:/etc/quorate/tls:ro
      - north-3:/var/lib/quorate
    ports:
      - 127.0.0.1:50053:50051
      - 127.0.0.1:8445:8443
    networks: [between, north]
  south-1:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: south-1:50051
      QUORATE_NODE_REGION: south
      QUORATE_PEER_ADVERTISE: south-1:50151
    volumes:
      - ./secrets/south-1:/etc/quorate/tls:ro
      - south-1:/var/lib/quorate
    ports:
      - 127.0.0.1:50054:50051
      - 127.0.0.1:8446:8443
    networks: [between, south]
  south-2:
    extends: { file: node.yaml, service: node }
    environment:
      QUORATE_CLIENT_ADVERTISE: south-2:50051
      QUORATE_NODE_REGION: south
      QUORATE_PEER_ADVERTISE: south-2:50151
    volumes:
      - ./secrets/south-2:/etc/quorate/tls:ro
      - south-2:/var/lib/quorate
    ports:
      - 127.0.0.1:50055:50051
      - 127.0.0.1:8447:8443
    networks: [between, south]
  form:
    extends: { file: node.yaml, service: operator }
    volumes:
      - ./secrets/north-1/nodes-ca.pem:/etc/quorate/tls/nodes-ca.pem:ro
    entrypoint: [form-cluster]
    command: [north-1, north-2, north-3, --learners, south-1, south-2, --home, north]
    networks: [between]
  operator:
    extends: { file: node.yaml, service: operator }
    environment:
      QUORATE_ENDPOINT: https://north-1:50051,https://north-2:50051,https://north-3:50051,https://south-1:50051,https://south-2:50051
    volumes:
      - ./secrets/north-1/nodes-ca.pem:/etc/quorate/tls/nodes-ca.pem:ro
    networks: [between]
networks:
  between:
  north:
  south:
volumes:
  north-1:
  north-2:
  north-3:
  south-1:
  south-2:

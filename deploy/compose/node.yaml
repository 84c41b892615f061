# What all services have in common; the other files here extend it.
services:
  node:
    image: quorate
    environment:
      QUORATE_CONFIG: /etc/quorate/quorate.toml
    volumes:
      - ./quorate.toml:/etc/quorate/quorate.toml:ro
      # Folders and no single files: one that is replaced would stay the old one in the container.
      - ./secrets/keys:/etc/quorate/keys:ro
    restart: unless-stopped
    stop_grace_period: 30s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
  operator:
    image: quorate
    # QUORATE_KEY comes from the shell that calls.
    environment:
      QUORATE_KEY:
      QUORATE_CA: /etc/quorate/tls/nodes-ca.pem
    profiles: [operator]
    # It is no node.
    healthcheck: { disable: true }
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

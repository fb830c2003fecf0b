# An encrypted cluster of identical containers. In this directory: docker compose up --scale node=5
# The live page is at http://127.0.0.1:2379. See `zraft help containers`.
name: zraft

x-image: &image
  build:
    context: ../..
    dockerfile: config/docker/Dockerfile
  init: true

services:
  # Makes the secret at the first start, and exits.
  secret:
    <<: *image
    command: [zraft, secret, create, --keep, /etc/zraft/secret/secret]
    # For the commands that change it later: only this service may write the file.
    environment:
      ZRAFT_DISCOVERY_DNS: node
      ZRAFT_SECURITY_SECRET_FILE: /etc/zraft/secret/secret
    volumes:
      - secret:/etc/zraft/secret

  node:
    <<: *image
    command: [zraft, node, run]
    environment:
      # The name of this service has the addresses of all its replicas.
      ZRAFT_DISCOVERY_DNS: node
      ZRAFT_DISCOVERY_EXPECT: "3"
      ZRAFT_SECURITY_SECRET_FILE: /etc/zraft/secret/secret
      # Each replica locks a directory of its own in here.
      ZRAFT_STORAGE_DIRECTORY: /var/lib/zraft
    volumes:
      - data:/var/lib/zraft
      - secret:/etc/zraft/secret:ro
    deploy:
      replicas: 3
    depends_on:
      secret:
        condition: service_completed_successfully
    restart: unless-stopped
    # The leader script gets 5 s to end, and the follower script 60 s. Without scripts a node stops at once.
    stop_grace_period: 90s
    healthcheck:
      # Docker knows only the exit codes 0 and 1.
      test: [CMD-SHELL, "zraft health || exit 1"]
      interval: 10s
      timeout: 10s
      start_period: 60s

  # Gives the gateway a key of its own once the cluster is founded, and exits.
  key:
    <<: *image
    command: [zraft, key, create, gateway, --role, monitor, --output, /etc/zraft/gateway/key.yaml, --keep, --timeout, "300"]
    environment:
      ZRAFT_DISCOVERY_DNS: node
      ZRAFT_SECURITY_SECRET_FILE: /etc/zraft/secret/secret
    volumes:
      - secret:/etc/zraft/secret:ro
      - gateway:/etc/zraft/gateway
    depends_on:
      node:
        condition: service_started

  gateway:
    <<: *image
    # It asks for no password, so the other containers and all users of this machine can do what its key allows.
    command: [zraft, gateway, --config, /etc/zraft/gateway/key.yaml, --listen, "0.0.0.0:2379", --insecure]
    volumes:
      - gateway:/etc/zraft/gateway:ro
    ports:
      - 127.0.0.1:2379:2379
    depends_on:
      key:
        condition: service_completed_successfully
    restart: unless-stopped

# They outlive docker compose down; docker compose down --volumes deletes the cluster.
volumes:
  data:
  secret:
  gateway:

# An encrypted cluster of identical containers. In this directory: docker compose up --detach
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
    # Docker keeps the log, so there is no file.
    command: [zraft, node, run, --log-file, "-"]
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
    # The job gets 30 s to stop, and the follower hook 60 s. Without hooks a node stops at once.
    # If you raise hooks.stop_grace_ms, raise this too, or the container is killed while the job is finishing.
    stop_grace_period: 120s
    healthcheck:
      # Docker knows only the exit codes 0 and 1.
      test: [CMD-SHELL, "zraft health || exit 1"]
      interval: 10s
      timeout: 10s
      start_period: 60s

  # Gives the gateway a key of its own, and exits. GATEWAY_ROLE=write gives it more; the key of the role before is revoked.
  key:
    <<: *image
    # Exit code 3 means that there is no leader. The gateway then starts all the same, and the next `up` tries again.
    command:
      - sh
      - -c
      - >-
        zraft key create gateway --role ${GATEWAY_ROLE:-monitor} --output /etc/zraft/gateway/${GATEWAY_ROLE:-key}.yaml
        --keep --replace --timeout 20 || [ $$? = 3 ]
    environment:
      ZRAFT_DISCOVERY_DNS: node
      ZRAFT_SECURITY_SECRET_FILE: /etc/zraft/secret/secret
    volumes:
      - secret:/etc/zraft/secret:ro
      - gateway:/etc/zraft/gateway
    depends_on:
      # A replica is healthy without a majority too. `up` names one that cannot start, and goes on.
      node:
        condition: service_healthy
        required: false

  gateway:
    <<: *image
    # A connection through the published port has no account, so this needs --insecure. All accounts of this host, and all
    # containers on this network, can do what its key allows, so it hides the job's output. The port is closed to other hosts.
    # Each role has its own file: also without a leader, the gateway never has more than GATEWAY_ROLE.
    command:
      [zraft, gateway, --config, "/etc/zraft/gateway/${GATEWAY_ROLE:-key}.yaml", --wait, --listen, "0.0.0.0:2379", --insecure, --hide-output]
    # It answers only requests for its own names.
    hostname: gateway
    volumes:
      - gateway:/etc/zraft/gateway:ro
    ports:
      - 127.0.0.1:2379:2379
    depends_on:
      key:
        condition: service_completed_successfully
    restart: unless-stopped
    healthcheck:
      test: [CMD, python, -S, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:2379/version')"]
      interval: 10s
      timeout: 10s
      start_period: 30s

# They outlive docker compose down; docker compose down --volumes deletes the cluster.
volumes:
  data:
  secret:
  gateway:

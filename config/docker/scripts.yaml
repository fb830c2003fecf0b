# Leader and follower hooks from the folder hooks. See `zraft help containers`.
#   docker compose --file compose.yaml --file scripts.yaml up --detach
services:
  node:
    environment:
      ZRAFT_HOOKS_LEADER: /hooks/leader
      ZRAFT_HOOKS_FOLLOWER: /hooks/follower
      # The files belong to you, and the node is another user. Whoever can change them can run commands in each replica.
      ZRAFT_HOOKS_CHECK_PERMISSIONS: "false"
    volumes:
      - ./hooks:/hooks:ro

# An application with a key of its own, as another user than the nodes. See `zraft help containers`.
x-image: &image
  # Any image with zraft installed will do.
  image: zraft-node
  pull_policy: never
  working_dir: /
  profiles: [application]

services:
  # Stores the key from its standard input for the application's user. Without input, the old key stays.
  app-key:
    <<: *image
    user: root
    command: [sh, -ec, "umask 077; cd /key; cat > new; test -s new; chown 2000:2000 new; mv new zraft.yaml"]
    volumes:
      - app-key:/key

  app:
    <<: *image
    user: "2000:2000"
    command:
      - python
      - -c
      - |
        import zraft
        with zraft.Client("/key/zraft.yaml") as client:
            client.kv.put("app/colour", b"blue")
            print(client.kv.get("app/colour").decode())
    volumes:
      - app-key:/key:ro

volumes:
  app-key:

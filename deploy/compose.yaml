# A trial of Postrider, with simulated mail servers:
#
#   docker compose --file deploy/compose.yaml up --detach
#   docker compose --file deploy/compose.yaml exec postrider postrider send \
#     --from "Me <me@shop.example>" --to success@gmail.example --to bounce@gmail.example --subject Hello --text "Hello from Postrider"
#
# The console is at http://127.0.0.1:7980. Log in with the key postrider-trial-key.
#
# This file is a trial. For real mail, `postrider init --compose` writes another: docs/get-started/compose.md.
#
# Webhooks need the two variables that are commented out below. Then use the admin key: docs/track/webhooks.md.
name: postrider

services:
  postrider:
    image: postrider:0.1.0
    build: { context: .., dockerfile: deploy/Dockerfile }
    command: [all, --mailsim]
    environment:
      POSTRIDER_CONFIG: /etc/postrider.toml
      POSTRIDER_API_KEY: postrider-trial-key    # for `postrider send` and the other commands
      # POSTRIDER__DOMAINS__SECRET: ...         # openssl rand -base64 32
      # POSTRIDER__INGEST__ADMIN_KEY_SHA256: ...  # printf %s "$ADMIN_KEY" | sha256sum
    configs: [{ source: postrider, target: /etc/postrider.toml }]
    ports: ["127.0.0.1:50051:50051", "127.0.0.1:7980:7980"]
    read_only: true
    restart: unless-stopped
    stop_grace_period: 12m                      # longer than delivery.drain_deadline
    depends_on: [nats, redis, postgres]

  nats:
    image: docker.io/library/nats:2.15.1-alpine
    command: [nats-server, --config, /etc/nats.conf]
    configs: [{ source: nats, target: /etc/nats.conf }]
    volumes: ["nats:/data"]
    # After its disk was full, the server writes nothing until it is restarted. This ends it when 64 MiB are free again.
    # SIGTERM can hang after a failed write, and process 1 ignores SIGKILL.
    healthcheck:
      interval: 10s
      test: |
        printf 'GET /healthz HTTP/1.0\r\n\r\n' | nc -w 5 127.0.0.1 8222 | grep -q 'no space left' || exit 0
        df -Pk /data | awk 'NR == 2 { exit $$4 < 65536 }' && kill -QUIT 1
    restart: unless-stopped

  redis:
    image: docker.io/library/redis:7.2-alpine
    command: [redis-server, --protected-mode, "no", --dir, /data, --appendonly, "yes", --auto-aof-rewrite-min-size, 512mb, --rdbcompression, "no", --save, "", --maxmemory-policy, noeviction]
    volumes: ["redis:/data"]
    restart: unless-stopped

  # The message log. To use your own PostgreSQL, remove this service, and change message_log.url in compose.toml.
  postgres:
    image: docker.io/library/postgres:18-alpine # another major version cannot read the data
    command: [postgres, --log_min_error_statement=panic, --log_error_verbosity=terse]
    environment:
      PGDATA: /var/lib/postgresql/pgdata
      POSTGRES_USER: postrider
      POSTGRES_PASSWORD: postrider-trial-password   # also in compose.toml. Only these containers reach the database
      POSTGRES_INITDB_ARGS: --encoding=UTF8 --locale=C --lc-ctype=C.UTF-8
    shm_size: 256m
    volumes: ["postgres:/var/lib/postgresql"]
    restart: unless-stopped

volumes:
  nats:
  redis:
  postgres:

configs:
  postrider:
    file: compose.toml                          # Compose cannot copy inline content into a read-only container
  nats:
    content: |
      http: "0.0.0.0:8222"
      # Accepted means synced: without this Postrider refuses to start.
      jetstream { store_dir: /data, max_file_store: 30GiB, sync_interval: always }

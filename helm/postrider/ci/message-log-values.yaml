# The message log, in the chart's own PostgreSQL.
postgres: { enabled: true, passwordSecret: postgres-password, tlsSecret: stores-tls, settings: { max_connections: "150" } }
config:
  message_log: { retention: 14d }

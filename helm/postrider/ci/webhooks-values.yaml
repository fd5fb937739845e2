# Webhooks, also to applications in the cluster.
events: { enabled: true }
secrets: [postrider-domains]
config:
  domains: { secret_file: /etc/postrider-secrets/postrider-domains/secret }
  events: { webhooks: { allowed_networks: [10.96.12.0/24] } }

# Tracked links, published in both ways.
feedback: { enabled: true }
tracking:
  hosts: [links.shop.example]
  parentRefs: [{ name: public, namespace: gateways }]
  ingress: { enabled: true, className: traefik, tlsSecret: tracking-tls }
secrets: [postrider-domains]
config:
  domains:
    secret_file: /etc/postrider-secrets/postrider-domains/secret
    spf_include: spf.mail.example.com
    return_path_host: bounces.mail.example.com
  feedback: { tracking_url: "https://t.mail.example.com" }

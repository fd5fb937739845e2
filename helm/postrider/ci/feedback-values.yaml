# Bounces come back to a public address.
feedback: { enabled: true, service: { annotations: { example.com/address: 203.0.113.9 } } }
secrets: [postrider-domains]
config:
  domains:
    secret_file: /etc/postrider-secrets/postrider-domains/secret
    spf_include: spf.mail.example.com
    return_path_host: bounces.mail.example.com
  feedback:
    drain_deadline: 1min
    blocklists:
      lists:
        - { name: spamcop, zone: bl.spamcop.net, kind: ipv4 }

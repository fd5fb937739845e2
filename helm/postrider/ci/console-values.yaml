# Two consoles, published in both ways.
console:
  enabled: true
  replicas: 2
  sessionSecret: postrider-console-session
  hostname: console.example.com
  parentRefs: [{ name: internal, namespace: gateways }]
  ingress: { enabled: true, className: traefik, tlsSecret: console.example.com-tls }
config:
  console: { trusted_proxies: [10.244.0.0/16] }

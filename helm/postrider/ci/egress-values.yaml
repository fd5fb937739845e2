# Proxies on the nodes that hold the addresses: one with the node's address, and one with two addresses.
config:
  egress: { clients: [10.244.0.0/16] }
nats: { passwordSecret: nats-password }
egress:
  passwordSecret: egress-password
  proxies:
    - { name: eu-1, nodeSelector: { mail: eu-1 } }
    - { name: eu-2, nodeSelector: { mail: eu-2 }, hostNetwork: true, sourceAddresses: [203.0.113.5, 203.0.113.6] }

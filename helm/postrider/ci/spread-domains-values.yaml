# Much of the mail goes to one provider.
config:
  nats:
    lanes: 8
    spread_domains: [gmail.com]
delivery: { replicas: 10 }

# Postrider's own configuration, with the keys of its configuration file (docs/reference/config.md). The chart fills in what depends on the cluster,
# such as ports and the addresses of NATS and Redis.
config: {}
  # notices:
  #   contacts: [ops@shop.example]     # get a mail when a problem begins or ends (docs/operations/notices.md)
  #   from: postrider@shop.example
  # ingest:
  #   api_keys:
  #     - { tenant: acme, key_sha256: "the 64 digits of: printf %s \"$KEY\" | sha256sum" }
  #   admin_keys:
  #     - { name: ann, key_sha256: "the 64 digits of another key" }
  # delivery:
  #   limits: { rate: 50/s, connections: 10 }

image:
  repository: postrider
  tag: ""                # the chart's appVersion
  digest: ""             # sha256:...; if set, the tag is ignored
  pullPolicy: IfNotPresent
imagePullSecrets: []     # for all images
global:
  imageRegistry: ""      # a mirror, which replaces the registry of all images

# The service that accepts messages.
ingest:
  replicas: 2
  resources:
    requests: { cpu: 250m, memory: 512Mi }
    limits: { memory: 1Gi }          # twice config.ingest.memory
  service:               # the API and SMTP, for clients in the cluster. Takes the same keys as smtpService, except `enabled`
    type: ClusterIP
    annotations: {}
  smtpService:           # SMTP alone, for clients outside the cluster
    enabled: false
    type: LoadBalancer
    annotations: {}
    externalTrafficPolicy: Local     # preserves client addresses; with Cluster, every client appears to have the address of a node
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
    loadBalancerIP: ""
  autoscaling:           # by CPU; overrides `replicas`
    enabled: false
    minReplicas: 2
    maxReplicas: 8
    cpu: 70              # percent of the request
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# The workers that send mail. All workers of a group send from the same address, and limits apply to each group. A group can override every
# value below.
delivery:
  groups:
    - ehloName: ""       # the reverse DNS name of the address; without it, many servers refuse your mail
      # name: eu-1       # the name of the address in limits and events (delivery.source); needed if there are several groups
      # sourceAddress: 203.0.113.5     # with hostNetwork, on a node that has several addresses
  replicas: 2
  hostNetwork: false     # "restricted" and "baseline" namespaces forbid it
  resources:
    requests: { cpu: 250m, memory: 512Mi }
    limits: { memory: 1Gi }
  autoscaling:           # overrides `replicas`
    enabled: false
    minReplicas: 2
    maxReplicas: 4       # keep it at or below config.nats.lanes, the number of queue partitions: additional workers share lanes
    # The scaling signal. `cpu`: CPU only. `jobs` and `keda` also scale on runnable jobs, which wait only for a worker and not for a limit.
    # `jobs` needs prometheus-adapter to expose that metric. `keda` needs KEDA 2.19 or newer, which queries the workers directly.
    by: cpu
    cpu: 70              # percent of the request
    jobs: 500            # target number of runnable jobs per worker
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# SOCKS5 proxies on the nodes that hold your sending addresses, so that workers can run anywhere. Needs config.egress.clients. Workers reach
# a proxy at postrider-egress-NAME:1080 (in a release mail2: mail2-postrider-egress-NAME:1080). A proxy can override every value below it.
egress:
  passwordSecret: ""     # an existing Secret with the key `password`
  proxies: []
    # - name: eu-1
    #   nodeSelector: { mail: eu-1 }
    #   sourceAddresses: [203.0.113.5, 203.0.113.6]     # with hostNetwork, on a node that has several addresses
  hostNetwork: false     # "restricted" and "baseline" namespaces forbid it
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# The service that receives bounces and complaints. Needs config.domains.
feedback:
  enabled: false
  replicas: 2
  service:               # takes the same keys as ingest.service
    type: LoadBalancer   # port 25 must be open, because mail servers use no other port
    externalTrafficPolicy: Local
    annotations: {}
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# The service that sends webhooks, which need config.domains.secret_file. It also writes the message log, and so always runs if there is one.
events:
  enabled: false
  replicas: 2
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# The web console. It gets only its own secret, and connects only to the API.
console:
  enabled: false
  replicas: 1
  sessionSecret: ""      # an existing Secret whose key `secret` has 32 random bytes in base64. Without it, a pod restart ends all sessions
  hostname: ""           # the public host name, exposed by `parentRefs` or `ingress`. Login links use it, with https. Empty: only in the cluster
  parentRefs: []         # an HTTPRoute for these Gateways: - { name: internal, namespace: gateways }
  ingress:
    enabled: false
    className: ""
    annotations: {}
    tlsSecret: ""        # the Secret with the host's certificate
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Publishes the unsubscribe page at the host and path of config.feedback.unsubscribe_url. Needs feedback.enabled. Use either `parentRefs` or `ingress`.
unsubscribe:
  parentRefs: []         # an HTTPRoute for these Gateways: - { name: public, namespace: gateways }
  ingress:
    enabled: false
    className: ""
    annotations: {}
    tlsSecret: ""        # the Secret with the host's certificate

# Publishes tracked links at the host of config.feedback.tracking_url. Needs feedback.enabled. Use either `parentRefs` or `ingress`.
tracking:
  hosts: []              # the tracking hosts of sending domains: - links.shop.example
  parentRefs: []         # an HTTPRoute for these Gateways: - { name: public, namespace: gateways }
  ingress:
    enabled: false
    className: ""
    annotations: {}
    tlsSecret: ""        # the Secret with a certificate for all these hosts

# NATS JetStream: the queue, and all state that must not be lost. With nats.enabled=false set config.nats.servers and config.nats.monitors.
nats:
  enabled: true
  replicas: 1            # with 3, mail survives the loss of one server. Decide before the first mail: you cannot change this later
  shareNodes: false      # true lets several servers run on one node, whose loss then stops the queue
  skipMountCheck: false  # true lets 3 servers start on volumes other than ext4 with nodelalloc. Mail may then be lost if all lose power at once
  passwordSecret: ""     # an existing Secret whose key `password` has only letters and digits
  tlsSecret: ""          # an existing Secret with tls.crt, tls.key and ca.crt; docs/operations/kubernetes.md lists the names that it needs
  extraConfig: ""        # more lines for nats.conf
  image: docker.io/library/nats:2.15.1-alpine
  storage:
    size: 40Gi           # JetStream uses up to three quarters of it
    className: ""        # empty: the cluster's default. 3 servers need a class with ext4 and `mountOptions: [nodelalloc]`
  resources:
    requests: { cpu: 500m, memory: 1Gi }
    limits: { memory: 4Gi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Redis: shared rate limits, message histories and idempotency keys. With redis.enabled=false set config.redis.url.
redis:
  enabled: true
  passwordSecret: ""     # an existing Secret whose key `password` has only letters and digits
  tlsSecret: ""          # an existing Secret with tls.crt, tls.key and ca.crt; docs/operations/kubernetes.md lists the names that it needs
  extraConfig: ""        # more lines for redis.conf
  image: docker.io/library/redis:7.2-alpine
  storage:
    size: 10Gi
    className: ""
  resources:
    requests: { cpu: 100m, memory: 1Gi }
    limits: { memory: 2Gi }          # half of it is for data: without a message log, 2 KB per recipient, kept for three days
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# The database of the message log: search, statistics and the audit trail. Sending never depends on it. To use your own, leave this off and set
# POSTRIDER__MESSAGE_LOG__URL in extraEnv. Either choice also starts the events service, which writes the log.
postgres:
  enabled: false
  passwordSecret: ""     # required: an existing Secret whose key `password` has only letters and digits. The database keeps its first password
  tlsSecret: ""          # an existing Secret with tls.crt, tls.key and ca.crt; docs/operations/kubernetes.md lists the names that it needs
  settings:              # PostgreSQL's settings, as strings. By default, shared_buffers is a quarter of the memory limit, and max_wal_size a twelfth of the volume, up to 4GB
    max_connections: "200"           # up to 9 for each pod of ingest, feedback and events
  image: docker.io/library/postgres:18-alpine     # another major version cannot read the data
  storage:
    size: 50Gi           # the log takes up to two fifths (config.message_log.max_bytes). docs/internals/performance.md says how much a message takes
    className: ""
  resources:
    requests: { cpu: 250m, memory: 1Gi }
    limits: { memory: 4Gi }
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# For tests without DNS and port 25: simulated mail servers next to each worker receive all mail, and no mail leaves the cluster.
# For a small trial with all features, use trial.yaml.
simulator:
  enabled: false
  allInOne: false        # ingest's pod runs all services and the simulator, with the verified domain shop.example
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 512Mi }

# Allows only the pods of this release to connect to its NATS, Redis and PostgreSQL. Needs a network plugin that supports policies.
# These policies limit only incoming traffic. If you limit outgoing traffic, allow workers DNS, port 25, and port 443 for MTA-STS.
networkPolicy:
  enabled: true
  from: []               # other allowed clients: monitoring, the nodes of workers with hostNetwork
  metricsFrom: []        # if set, only these clients reach the health port, whose metrics name tenants. List Prometheus, and KEDA if you use it

# Exposes the HTTP and gRPC API through a Gateway that terminates TLS.
gateway:
  enabled: false
  parentRefs: []         # - { name: public, namespace: gateways }
  hostnames: []

# For the Prometheus Operator, and for Grafana with its sidecar.
monitoring:
  otlpEndpoint: ""       # an OpenTelemetry Collector for metrics and traces, such as http://collector.monitoring:4317. It does not need the Prometheus Operator
  otlpProtocol: ""       # grpc, the default, or http/protobuf, usually to port 4318
  podMonitor: false
  rules: false           # alerts, each with a page in docs/runbooks
  runbookBaseUrl: ""     # your copy of Postrider's repository, for the links of alerts: https://git.example.com/postrider/blob/main
  dashboards: false
  labels: {}             # the labels that your Prometheus selects monitors and rules by: { release: kube-prometheus-stack }

# Before each upgrade, a hook checks the new configuration with the new image. If it is not valid, the upgrade fails and changes nothing.
checkConfig: true

# Secrets to mount as files for Postrider's configuration: the key KEY of the Secret NAME becomes /etc/postrider-secrets/NAME/KEY.
secrets: []
# More environment variables for all Postrider pods, such as POSTRIDER__REDIS__URL from a Secret. They override `config`.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
extraObjects: []

# For all pods, including NATS and Redis.
podLabels: {}
podAnnotations: {}
dnsConfig: {}
# Each component, group and proxy can have its own podLabels, podAnnotations and dnsConfig, and also:
#   topologySpreadConstraints: []   replaces the spread over nodes. A constraint without a labelSelector selects the component's pods
#   sidecars: []                    containers that start before the component's, and stop after it
#   extraEnv: []                    added to extraEnv above. Not for nats, redis and postgres
#   podDisruptionBudget: {}         for more than one replica: enabled, minAvailable or maxUnavailable (1), unhealthyPodEvictionPolicy

# For all objects and pods.
commonLabels: {}
# The ServiceAccount of all pods. It needs no permissions. Without these values, pods use the namespace's default.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# Pods pass the "restricted" Pod Security Standard. OpenShift chooses the user itself: set runAsUser and fsGroup to null there.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Adds a pod in which to run `postrider restore`. docs/operations/kubernetes.md has the steps.
restore: false

nameOverride: ""
fullnameOverride: ""

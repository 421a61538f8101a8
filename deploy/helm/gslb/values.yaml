# docs/howto/kubernetes.md describes this chart, and begins with a tutorial.

# The region that this cluster is (required). It begins the name of every object, so the edges of eu-west are
# eu-west-edge-0, eu-west-edge-1 and so on.
region: ""

image:
  repository: gslb
  tag: ""  # default: the chart's appVersion
  pullSecrets: []  # names

# The files of these two appear together in /etc/gslb. You create both; a change is applied without a restart.
configMap: gslb  # gslb.yaml, and the files of all regions and services
secret: gslb  # the files that they name, such as cluster.key

# For all pods.
priorityClassName: ""
podAnnotations: {}

watcher:
  enabled: true
  replicas: 2
  secret: ""  # more files for /etc/gslb, such as the region's node.key
  resources: {requests: {cpu: 100m, memory: 160Mi}, limits: {memory: 1Gi}}
  nodeSelector: {}
  tolerations: []

edge:
  enabled: false
  replicas: 2
  secret: ""  # more files for /etc/gslb, such as the edges' node.key
  dnssecSecret: ""  # the files of `gslb dnssec`; they appear in /etc/gslb/dnssec
  # The `listen` ports of the configuration. The Service maps 53, 80 and 443 to them. 0: not used.
  # Before you change `dns` or `storage` later, read "Upgrades" in docs/howto/kubernetes.md.
  ports: {dns: 5300, http: 0, https: 0, admin: 9470}
  service: {type: LoadBalancer, annotations: {}, sourceRanges: [], loadBalancerIP: "", loadBalancerClass: ""}
  storage: {size: 1Gi, className: ""}
  # With 5,000 signed names, an edge uses 450 MiB, or 750 MiB if they have 24 regions.
  resources: {requests: {cpu: 500m, memory: 512Mi}, limits: {memory: 2Gi}}
  nodeSelector: {}
  tolerations: []

# Region nodes. A cluster with an ingress controller doesn't need them.
# `balancer` in gslb.yaml has the settings that they share, such as `listen` with these ports.
balancer:
  enabled: false
  replicas: 2
  secret: ""  # more files for /etc/gslb, such as the region's node.key and certificates
  discoverNamespaces: []  # the namespaces of the Services in `discover: {kubernetes: …}`
  ports: {http: 8080, https: 0, admin: 9470}
  service: {type: LoadBalancer, annotations: {}, sourceRanges: [], loadBalancerIP: "", loadBalancerClass: ""}
  # Half of it may hold the bodies of slow clients: see "Disk" in docs/reference/limits.md.
  storage: {size: 10Gi, className: ""}
  resources: {requests: {cpu: 500m, memory: 256Mi}, limits: {memory: 1Gi}}
  nodeSelector: {}
  tolerations: []

# Its password is the file redis-password of `secret`.
redis:
  enabled: false
  image: redis:7.4.8-alpine
  tlsSecret: ""  # of the type kubernetes.io/tls; required unless the Service's type is ClusterIP
  service: {type: ClusterIP, annotations: {}, sourceRanges: [], loadBalancerIP: "", loadBalancerClass: ""}
  maxMemory: 128mb
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
  nodeSelector: {}
  tolerations: []

adminScheme: HTTP  # HTTPS if the configuration has `admin.tls`

# For the Prometheus Operator. The configuration needs `admin: {metrics: open}`.
serviceMonitor:
  enabled: false
  labels: {}
  tlsConfig: {}

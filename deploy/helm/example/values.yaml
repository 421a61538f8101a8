# The values of docs/howto/kubernetes.md, for both clusters. Add `--set region=NAME`.
edge:
  enabled: true
  replicas: 1  # the other cluster has the second name server
redis:
  enabled: true
  tlsSecret: redis-tls
  service: {type: LoadBalancer}

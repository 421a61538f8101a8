# This region's Redis. Nodes don't depend on it. It needs no persistence: reports are rewritten twice a second.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: redis
  labels: {app.kubernetes.io/name: redis, app.kubernetes.io/part-of: gslb}
spec:
  replicas: 1
  selector: {matchLabels: {app.kubernetes.io/name: redis, app.kubernetes.io/part-of: gslb}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: redis, app.kubernetes.io/part-of: gslb}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 999, runAsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: redis
          image: redis:7.4.8-alpine
          args: [redis-server, --save, "", --appendonly, "no", --maxmemory, 64mb, --requirepass, $(REDIS_PASSWORD)]
          env:
            - {name: REDIS_PASSWORD, valueFrom: {secretKeyRef: {name: gslb, key: redis-password}}}
          ports:
            - {name: redis, containerPort: 6379}
          readinessProbe: {tcpSocket: {port: redis}, periodSeconds: 5}
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 128Mi}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
---
apiVersion: v1
kind: Service
metadata:
  name: redis-eu-west
  labels: {app.kubernetes.io/name: redis, app.kubernetes.io/part-of: gslb}
spec:
  selector: {app.kubernetes.io/name: redis, app.kubernetes.io/part-of: gslb}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
---
# Only nodes of gslb reach this Redis. For those of other clusters, add an ipBlock with their addresses to `from`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: redis}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: redis, app.kubernetes.io/part-of: gslb}}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: gslb}}}]
      ports: [{port: redis}]

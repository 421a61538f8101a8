# Edges: a StatefulSet, since a node's name and its state directory belong together.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: edge
  labels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}
spec:
  replicas: 2
  serviceName: edge
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9470"}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 20   # a node drains for 10 s
      securityContext:
        {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}}
      containers:
        - name: gslb
          image: gslb
          args: [edge, --name, $(POD_NAME), --config, /etc/gslb]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: CLUSTER_KEY, valueFrom: {secretKeyRef: {name: gslb, key: cluster-key}}}
            - {name: REDIS_PASSWORD, valueFrom: {secretKeyRef: {name: gslb, key: redis-password}}}
            - {name: REDIS_EU_WEST, value: "redis://:$(REDIS_PASSWORD)@redis-eu-west:6379/0"}
          ports:
            - {name: dns-udp, containerPort: 5300, protocol: UDP}
            - {name: dns-tcp, containerPort: 5300, protocol: TCP}
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 9470}
          # Only the startup probe uses the control process: a stall there affects no query.
          # The supervisor replaces hung workers.
          startupProbe: {httpGet: {path: /healthz, port: admin}, periodSeconds: 1, failureThreshold: 60}
          readinessProbe: {tcpSocket: {port: dns-tcp}, periodSeconds: 2, failureThreshold: 2}
          resources: {requests: {cpu: 500m, memory: 256Mi}, limits: {memory: 1Gi}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/gslb, readOnly: true}
            - {name: state, mountPath: /var/lib/gslb}
      volumes:
        - {name: config, configMap: {name: gslb-config}}
  volumeClaimTemplates:
    - metadata: {name: state}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Service
metadata:
  name: edge
  labels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local   # preserves the client address, which steering uses
  selector: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}
  ports:
    - {name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: dns-tcp, protocol: TCP}
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: edge}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: edge}}

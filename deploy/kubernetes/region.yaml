# The nodes of region eu-west, each with its own --node-id.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: eu-west
  labels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}
spec:
  replicas: 2
  serviceName: eu-west
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}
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
          labelSelector: {matchLabels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}}
      containers:
        - name: gslb
          image: gslb
          args: [region, --name, eu-west, --node-id, $(POD_NAME), --config, /etc/gslb]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: CLUSTER_KEY, valueFrom: {secretKeyRef: {name: gslb, key: cluster-key}}}
            - {name: REDIS_PASSWORD, valueFrom: {secretKeyRef: {name: gslb, key: redis-password}}}
            - {name: REDIS_EU_WEST, value: "redis://:$(REDIS_PASSWORD)@redis-eu-west:6379/0"}
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 9470}
          startupProbe: {httpGet: {path: /healthz, port: admin}, periodSeconds: 1, failureThreshold: 60}
          readinessProbe: {httpGet: {path: /.well-known/gslb, port: http}, periodSeconds: 2, failureThreshold: 2}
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
  name: eu-west
  labels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  selector: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: eu-west}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: gslb, app.kubernetes.io/component: region}}

{{- if .Values.redis.enabled }}
{{- $own := .Values.redis }}
{{- $this := dict "root" . "component" "redis" "own" $own }}
{{- $isExposed := ne $own.service.type "ClusterIP" }}
{{- if and $isExposed (not $own.tlsSecret) }}
{{- fail "Redis is exposed only with TLS: set redis.tlsSecret, or redis.service.type=ClusterIP" }}
{{- end }}
# It needs neither persistence nor a disruption budget: nodes work without it, and write everything again.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "gslb.metadata" $this | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}  # two servers behind one address would divide the nodes
  selector:
    matchLabels: {{- include "gslb.selector" $this | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gslb.selector" $this | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "gslb.pod" $this | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: redis
          image: {{ quote $own.image }}
          # The shell refuses an empty password, with which Redis would admit everybody.
          command: [sh, -c, 'exec redis-server "$@" --requirepass "${REDIS_PASSWORD:?}"', sh]
          args: [
            --save, "", --appendonly, "no", --maxmemory, {{ $own.maxMemory }},
            {{- if $own.tlsSecret }}
            --port, "0", --tls-port, "6379", --tls-auth-clients, "no",
            --tls-cert-file, /etc/redis-tls/tls.crt, --tls-key-file, /etc/redis-tls/tls.key,
            {{- end }}
            ]
          env:
            - {name: REDIS_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote .Values.secret }}, key: redis-password}}}
          ports:
            - {name: redis, containerPort: 6379, protocol: TCP}
          startupProbe: {tcpSocket: {port: redis}, periodSeconds: 1, failureThreshold: 30}
          {{- include "gslb.container" $this | nindent 10 }}
      {{- with $own.tlsSecret }}
          volumeMounts:
            - {name: tls, mountPath: /etc/redis-tls, readOnly: true}
      volumes:
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 288}}  # 0440
      {{- end }}
---
{{ include "gslb.service" $this }}
  ports:
    - {name: redis, port: 6379, targetPort: redis, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "gslb.metadata" $this | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "gslb.selector" $this | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: redis}]
      {{- if or $own.service.sourceRanges (not $isExposed) }}
      from:
        - podSelector: {matchLabels: {app.kubernetes.io/name: gslb}}
        {{- range $own.service.sourceRanges }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      {{- end }}
{{- end }}

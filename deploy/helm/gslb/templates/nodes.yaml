{{- /* Edges and region nodes are StatefulSets, since a node's name and its state directory belong together. */}}
{{- range $component, $own := pick .Values "edge" "balancer" }}
{{- if $own.enabled }}
{{- $this := dict "root" $ "component" $component "own" $own }}
{{- $name := include "gslb.name" $this }}
{{- $role := printf "gslb:%s:%s" $.Release.Namespace $name }}
{{- $mainPort := coalesce $own.ports.dns $own.ports.http $own.ports.https | required "set balancer.ports.http or https" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "gslb.metadata" $this | nindent 2 }}
spec:
  replicas: {{ $own.replicas }}
  serviceName: {{ $name }}-admin
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "gslb.selector" $this | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gslb.selector" $this | nindent 8 }}
      annotations: {{ toJson $.Values.podAnnotations }}
    spec:
      {{- include "gslb.pod" $this | nindent 6 }}
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ not (empty $own.discoverNamespaces) }}
      terminationGracePeriodSeconds: 40  # after preStop, a node drains for 10 s
      containers:
        - name: gslb
          image: {{ include "gslb.image" $this }}
          args:
            {{- if eq $component "edge" }}
            - edge
            - --name=$(POD_NAME)
            {{- else }}
            - region
            - --name={{ $.Values.region }}
            - --node-id=$(POD_NAME)
            {{- end }}
            - --config=/etc/gslb
            - --state-directory=/var/lib/gslb
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            {{- range $portName, $port := $own.ports }}
            {{- if $port }}
            - {name: {{ $portName }}, containerPort: {{ $port }}, protocol: TCP}
            {{- end }}
            {{- end }}
            {{- with $own.ports.dns }}
            - {name: dns-udp, containerPort: {{ . }}, protocol: UDP}
            {{- end }}
          # Only the startup probe uses the control process: a stall there affects no client.
          # The supervisor replaces hung workers, so there is no liveness probe.
          startupProbe:
            httpGet: {path: /readyz, port: admin, scheme: {{ $.Values.adminScheme }}}
            periodSeconds: 1
            failureThreshold: 900  # a new edge may have a million records to sign
          # A node refuses new clients as soon as it stops, so the load balancer gets 10 s to remove it first.
          {{- if $own.ports.dns }}
          # kube-proxy sends known UDP flows to a terminating pod until it is unready, so an edge then fails its probe.
          readinessProbe:
            exec: {command: [bash, -c, "test ! -e /dev/shm/stopping </dev/tcp/127.0.0.1/{{ $mainPort }}"]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 2
          lifecycle:
            preStop: {exec: {command: [sh, -c, "sleep 10; touch /dev/shm/stopping; sleep 8; rm /dev/shm/stopping"]}}
          {{- else }}
          readinessProbe: {tcpSocket: {port: {{ $mainPort }}}, periodSeconds: 2, failureThreshold: 2}
          lifecycle: {preStop: {exec: {command: [sleep, "10"]}}}
          {{- end }}
          {{- include "gslb.container" $this | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/gslb, readOnly: true}
            - {name: state, mountPath: /var/lib/gslb}
            {{- if $own.dnssecSecret }}
            - {name: dnssec, mountPath: /etc/gslb/dnssec, readOnly: true}
            {{- end }}
      volumes: {{- include "gslb.configVolume" $this | nindent 8 }}
        {{- with $own.dnssecSecret }}
        - {name: dnssec, secret: {secretName: {{ quote . }}, defaultMode: 288}}  # 0440
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote $own.storage.size }}}}
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
---
{{ include "gslb.service" $this }}
  ports:
    {{- if $own.ports.dns }}
    - {name: dns, port: 53, targetPort: dns, protocol: TCP}
    - {name: dns-udp, port: 53, targetPort: dns-udp, protocol: UDP}
    {{- end }}
    {{- if $own.ports.http }}
    - {name: http, port: 80, targetPort: http, protocol: TCP}
    {{- end }}
    {{- if $own.ports.https }}
    - {name: https, port: 443, targetPort: https, protocol: TCP}
    {{- end }}
---
# The admin API stays inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "gslb.selector" $this | nindent 4 }}
    gslb/admin: "true"
spec:
  clusterIP: None
  selector: {{- include "gslb.selector" $this | nindent 4 }}
  ports:
    - {name: admin, port: {{ $own.ports.admin }}, targetPort: admin, protocol: TCP}
---
{{ include "gslb.disruptionBudget" $this }}
---
{{ include "gslb.serviceAccount" $this }}
{{- range $own.discoverNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ quote $role }}, namespace: {{ quote . }}}
rules:
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ quote $role }}, namespace: {{ quote . }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
{{- end }}

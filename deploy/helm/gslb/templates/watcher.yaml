{{- if .Values.watcher.enabled }}
{{- $this := dict "root" . "component" "watcher" "own" .Values.watcher }}
{{- $name := include "gslb.name" $this }}
{{- $role := printf "gslb:%s:%s" .Release.Namespace $name }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "gslb.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.watcher.replicas }}
  minReadySeconds: 5  # the nodes accept a new replica's reports before an old one stops
  selector:
    matchLabels: {{- include "gslb.selector" $this | nindent 6 }}
  template:
    metadata:
      labels: {{- include "gslb.selector" $this | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "gslb.pod" $this | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: gslb
          image: {{ include "gslb.image" $this }}
          args:
            - watcher
            - --region={{ .Values.region }}
            - --node-id=$(POD_NAME)
            - --config=/etc/gslb
            - --readiness-port=9470
          ports:
            - {name: probe, containerPort: 9470, protocol: TCP}
          # Ready means that it has read the cluster and reaches Redis. A restart would repair neither.
          readinessProbe: {httpGet: {path: /readyz, port: probe}, periodSeconds: 5, timeoutSeconds: 5}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          {{- include "gslb.container" $this | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/gslb, readOnly: true}
      volumes: {{- include "gslb.configVolume" $this | nindent 8 }}
---
{{ include "gslb.disruptionBudget" $this }}
---
# Nobody connects to a watcher, except for the kubelet, which no policy affects.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "gslb.metadata" $this | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "gslb.selector" $this | nindent 6 }}
  policyTypes: [Ingress]
---
{{ include "gslb.serviceAccount" $this }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ quote $role }}}
rules:
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gateways, httproutes, grpcroutes], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ quote $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}

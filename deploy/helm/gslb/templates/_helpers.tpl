{{/* Each template takes a dict with `root` (the chart's context), `component` (its name) and `own` (its values). */}}

{{- define "gslb.name" -}}
{{ .root.Values.region }}-{{ .component }}
{{- end }}

{{- define "gslb.selector" -}}
app.kubernetes.io/name: gslb
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "gslb.metadata" -}}
name: {{ include "gslb.name" . }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{- include "gslb.selector" . | nindent 2 }}
{{- end }}

{{/* With gslb.container, this meets the Pod Security Standard "restricted". */}}
{{- define "gslb.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .root.Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
nodeSelector: {{ toJson .own.nodeSelector }}
tolerations: {{ toJson .own.tolerations }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "gslb.selector" . | nindent 8 }}
{{- end }}

{{- define "gslb.container" -}}
resources: {{ toJson .own.resources }}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{- define "gslb.image" -}}
"{{ .root.Values.image.repository }}:{{ .root.Values.image.tag | default .root.Chart.AppVersion }}"
{{- end }}

{{/* One volume, so that a new key leads to a reload, as a new configuration does. */}}
{{- define "gslb.configVolume" -}}
- name: config
  projected:
    defaultMode: 288  # 0440
    sources:
      - configMap: {name: {{ quote .root.Values.configMap }}}
      - secret: {name: {{ quote .root.Values.secret }}}
      {{- with .own.secret }}
      - secret: {name: {{ quote . }}}
      {{- end }}
{{- end }}

{{/* A Service up to its ports. */}}
{{- define "gslb.service" -}}
apiVersion: v1
kind: Service
metadata: {{- include "gslb.metadata" . | nindent 2 }}
  annotations: {{ toJson .own.service.annotations }}
spec:
  type: {{ .own.service.type }}
  {{- if ne .own.service.type "ClusterIP" }}
  externalTrafficPolicy: Local  # preserves the client's address
  {{- end }}
  {{- if eq .own.service.type "LoadBalancer" }}
  loadBalancerSourceRanges: {{ toJson .own.service.sourceRanges }}
  {{- with .own.service.loadBalancerIP }}
  loadBalancerIP: {{ quote . }}
  {{- end }}
  {{- with .own.service.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- end }}
  selector: {{- include "gslb.selector" . | nindent 4 }}
{{- end }}

{{- define "gslb.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "gslb.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "gslb.selector" . | nindent 6 }}
{{- end }}

{{- define "gslb.serviceAccount" -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "gslb.metadata" . | nindent 2 }}
{{- end }}

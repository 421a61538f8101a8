{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Values.region }}-nodes
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson .Values.serviceMonitor.labels }}
spec:
  jobLabel: app.kubernetes.io/name  # the job is "gslb", as in deploy/prometheus
  selector:
    matchLabels: {app.kubernetes.io/instance: {{ quote .Release.Name }}, gslb/admin: "true"}
  endpoints:
    - port: admin
      scheme: {{ lower .Values.adminScheme }}
      honorLabels: true  # gslb's own label `service` is a host name
      {{- with .Values.serviceMonitor.tlsConfig }}
      tlsConfig: {{ toJson . }}
      {{- end }}
{{- end }}

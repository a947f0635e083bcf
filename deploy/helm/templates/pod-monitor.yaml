{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.podMonitor.labels }}
spec:
  # The alerts compare the nodes of one job.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "synod.labels" . | nindent 6 }}
  podMetricsEndpoints: [{ port: metrics, interval: 15s }]
{{- end }}

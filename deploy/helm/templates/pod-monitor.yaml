{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.podMonitor.labels }}
spec:
  selector:
    matchLabels: {{- include "synod.labels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ include "synod.job" . | quote }} }
        - { action: replace, targetLabel: instance, replacement: {{ include "synod.instance" . | quote }} }
{{- end }}

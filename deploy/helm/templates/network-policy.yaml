{{- if .Values.networkPolicy.enabled }}
# Members and clients may come from anywhere, since they prove their keys. The other ports have no TLS by default.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "synod.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: listen }]
    {{- /* In a policy, an empty list would mean everybody. */}}
    {{- with .Values.networkPolicy.httpFrom }}
    - { ports: [{ port: http }], from: {{ toJson . }} }
    {{- end }}
    {{- with .Values.networkPolicy.metricsFrom }}
    - { ports: [{ port: metrics }], from: {{ toJson . }} }
    {{- end }}
{{- end }}

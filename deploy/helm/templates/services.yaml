# Members must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  publishNotReadyAddresses: true
  selector: {{- include "synod.labels" . | nindent 4 }}
  ports:
    - { name: listen, port: {{ .Values.ports.listen }}, targetPort: listen }
---
# The HTTP API has no TLS by default, so it stays inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-http
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  selector: {{- include "synod.labels" . | nindent 4 }}
  ports:
    - { name: http, port: {{ .Values.ports.http }}, targetPort: http }

{{- define "synod.labels" -}}
app.kubernetes.io/name: synod
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The rights of a container. The argument is its user. */}}
{{- define "synod.rights" -}}
runAsUser: {{ . }}
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities: { drop: [ALL] }
{{- end }}

{{/* The argument has `size` and `storageClass`. No other pod may mount the volume, since one key must never run twice. */}}
{{- define "synod.claim" -}}
accessModes: [ReadWriteOncePod]
resources: { requests: { storage: {{ .size | quote }} } }
{{- with .storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{- define "synod.labels" -}}
app.kubernetes.io/name: synod
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The node's names in Prometheus (docs/manual/monitor.md). Unlike an IP address, they outlast a pod. */}}
{{- define "synod.instance" -}}
{{ printf "%s.%s" .Release.Name .Release.Namespace | trunc 57 | trimAll "-." }}
{{- end }}
{{- define "synod.job" -}}
{{ .Values.job | default (printf "synod-%s" (include "synod.instance" .)) }}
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

{{/* The node's own files and secrets. A Secret is mounted as a folder, because a single file would get no renewals. */}}
{{- define "synod.mounts" -}}
- { name: node, mountPath: /var/lib/synod }
- { name: node-tmp, mountPath: /tmp }
{{- if .Values.passphraseSecret }}
- { name: passphrase, mountPath: /etc/synod, readOnly: true }
{{- end }}
{{- if .Values.tlsSecret }}
- { name: tls, mountPath: /etc/synod-tls, readOnly: true }
{{- end }}
{{- end }}

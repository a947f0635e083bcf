{{- $image := required "image: name the image that you built from the release folder" .Values.image }}
{{- $app := .Values.app }}
{{- /* An upgrade with --reuse-values has no defaults for newer values. */}}
{{- $observer := .Values.observer | default dict }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "synod.labels" . | nindent 4 }}
spec:
  # A second pod would be a second member, with its own key and address: install the chart again instead.
  replicas: 1
  serviceName: {{ .Release.Name }}
  # Otherwise a pod that is not ready is never replaced, not even by one in maintenance.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "synod.labels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "synod.labels" . | nindent 8 }}
        # A Prometheus that finds pods by their annotations usually copies the pods' labels to its targets.
        job: {{ include "synod.job" . | quote }}
        instance: {{ include "synod.instance" . | quote }}
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: {{ .Values.ports.metrics | quote }} }
    spec:
      # With a token, the application could read the Secret. With links, a Service named synod would set variables SYNOD_*.
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity: {{ toJson .Values.affinity }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- if and $observer.genesisConfigMap (not .Values.maintenance) }}
      {{- $service := printf "%s-http" .Release.Name }}
      # Makes the observer's files on an empty volume. Later it only saves changed options in the config.
      # The command refuses a new unencrypted key or plain HTTP. The chart cannot, because it does not see the volume.
      initContainers:
        - name: observer
          image: {{ $image | quote }}
          securityContext: {{- include "synod.rights" 10001 | nindent 12 }}
          resources: {{ toJson .Values.resources }}
          args:
            - observe
            - /etc/synod-genesis/genesis.json
            - /var/lib/synod
            - --init
            - --listen=0.0.0.0:{{ .Values.ports.listen }}
            - --http=0.0.0.0:{{ .Values.ports.http }}
            - --host-name={{ $service }}
            {{- range list "" ".svc" ".svc.cluster.local" }}
            - --host-name={{ $service }}.{{ $.Release.Namespace }}{{ . }}
            {{- end }}
            - '--set=http.roles.metrics={"access":"open","port":{{ .Values.ports.metrics }},"tls":false}'
            {{- if .Values.passphraseSecret }}
            - --passphrase-file=/etc/synod/passphrase
            {{- else if $observer.unencrypted }}
            - --unencrypted
            {{- end }}
            {{- if .Values.tlsSecret }}
            - --tls-cert=/etc/synod-tls/tls.crt
            - --tls-key=/etc/synod-tls/tls.key
            {{- end }}
            {{- if $observer.allowHttp }}
            - --allow-http
            {{- end }}
            {{- range $observer.options }}
            - {{ . | quote }}
            {{- end }}
          volumeMounts:
            {{- include "synod.mounts" . | nindent 12 }}
            - { name: genesis, mountPath: /etc/synod-genesis, readOnly: true }
      {{- end }}
      containers:
        - name: node
          image: {{ $image | quote }}
          securityContext: {{- include "synod.rights" 10001 | nindent 12 }}
          resources: {{ toJson .Values.resources }}
          ports:
            - { name: listen, containerPort: {{ .Values.ports.listen }} }
            - { name: http, containerPort: {{ .Values.ports.http }} }
            - { name: metrics, containerPort: {{ .Values.ports.metrics }} }
          volumeMounts:
            {{- include "synod.mounts" . | nindent 12 }}
            {{- if .Values.backup.claim }}
            - { name: backups, mountPath: /var/backups/synod }
            {{- end }}
            {{- if $app.module }}
            - { name: socket, mountPath: /run/synod-app }
            {{- end }}
          {{- if .Values.maintenance }}
          command: [sh, -c, 'trap "exit 0" TERM; sleep infinity & wait']
          {{- else }}
          args:
            - start
            - config.json
            {{- if or .Values.observe $observer.genesisConfigMap }}
            - --observe
            {{- end }}
            {{- if .Values.passphraseSecret }}
            - --passphrase-file=/etc/synod/passphrase
            {{- end }}
            {{- if $app.module }}
            - --app-socket=/run/synod-app/app.sock
            {{- end }}
          # Each probe starts Node. A start may take ten minutes, for a log that needs repair.
          # A node without a usable certificate, or without its HTTP port, passes the first two probes, and is not ready.
          startupProbe: { exec: { command: [synod, node, probe] }, periodSeconds: 5, timeoutSeconds: 20, failureThreshold: 120 }
          livenessProbe: { exec: { command: [synod, node, probe] }, periodSeconds: 30, timeoutSeconds: 20, failureThreshold: 4 }
          readinessProbe: { exec: { command: [synod, node, probe, --ready] }, periodSeconds: 10, timeoutSeconds: 20 }
          {{- end }}
        {{- if and .Values.backup.claim (not .Values.maintenance) }}
        # A CronJob could not mount the node's volume. The node's own last backup decides, so a restart delays none.
        - name: backup
          image: {{ $image | quote }}
          securityContext: {{- include "synod.rights" 10001 | nindent 12 }}
          resources: {{ toJson .Values.backup.resources }}
          command:
            - sh
            - -c
            - |
              trap "exit 0" TERM
              while sleep 20 & wait; do
                synod node probe || continue
                nice synod backup --if-older-than {{ int .Values.backup.everyMinutes }}m --out /var/backups/synod --keep {{ .Values.backup.keep }} --check || sleep 300 &
              done
          volumeMounts:
            - { name: node, mountPath: /var/lib/synod }
            - { name: node-tmp, mountPath: /tmp }
            - { name: backups, mountPath: /var/backups/synod }
            - { name: socket, mountPath: /run/synod-app }
        {{- end }}
        {{- if $app.module }}
        {{- $secret := ternary (list "--rpc-secret-file=/etc/synod-rpc/secret") (list) (not (empty $app.rpcSecret)) }}
        # The application sees neither the node's volume, nor its Secret, nor its processes.
        - name: app
          image: {{ $app.image | default $image | quote }}
          securityContext: {{- include "synod.rights" 10002 | nindent 12 }}
          resources: {{ toJson $app.resources }}
          env: {{ toJson $app.env }}
          workingDir: /var/lib/synod-app
          args: {{ concat (list "app" "serve" $app.module "--state=/var/lib/synod-app" "--socket=/run/synod-app/app.sock" "--") $secret $app.options | toJson }}
          volumeMounts:
            - { name: app, mountPath: /var/lib/synod-app }
            - { name: app-tmp, mountPath: /tmp }
            - { name: socket, mountPath: /run/synod-app }
            {{- if $app.rpcSecret }}
            - { name: rpc, mountPath: /etc/synod-rpc, readOnly: true }
            {{- end }}
        {{- end }}
      volumes:
        - { name: node-tmp, emptyDir: {} }
        - { name: app-tmp, emptyDir: {} }
        - { name: socket, emptyDir: { medium: Memory, sizeLimit: 1Mi } }
        {{- with .Values.passphraseSecret }}
        - { name: passphrase, secret: { secretName: {{ . | quote }}, defaultMode: 288 } } # mode 0440
        {{- end }}
        {{- with .Values.tlsSecret }}
        # A member must vote also while its certificate is missing.
        - { name: tls, secret: { secretName: {{ . | quote }}, defaultMode: 288, optional: true } }
        {{- end }}
        {{- with $app.rpcSecret }}
        - { name: rpc, secret: { secretName: {{ . | quote }}, defaultMode: 288 } }
        {{- end }}
        {{- with $observer.genesisConfigMap }}
        - { name: genesis, configMap: { name: {{ . | quote }} } }
        {{- end }}
        {{- with .Values.backup.claim }}
        - { name: backups, persistentVolumeClaim: { claimName: {{ . | quote }} } }
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: node }
      spec: {{- include "synod.claim" .Values.volume | nindent 8 }}
    {{- if $app.module }}
    - metadata: { name: app }
      spec: {{- include "synod.claim" $app.volume | nindent 8 }}
    {{- end }}

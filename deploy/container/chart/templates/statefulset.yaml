{{- $name := include "starling.fullname" . -}}
# Use `kubectl apply --server-side`: a client-side apply confuses the TCP and UDP entries of port 4710.
# serviceName, podManagementPolicy, selector and volumeClaimTemplates cannot change in an existing fleet.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
spec:
  serviceName: {{ print $name "-peers" | quote }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: {{ quote $name -}} }
  template:
    metadata:
      {{- /* The selectors cannot change, so podLabels neither joins them nor replaces their label. */}}
      {{- with omit (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
      labels:
        app.kubernetes.io/name: {{ quote $name }}
        {{- toYaml . | nindent 8 }}
      {{- else }}
      labels: {app.kubernetes.io/name: {{ quote $name -}} }
      {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
      {{- with get $.Values $key }}
      {{ $key }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      automountServiceAccountToken: false
      # Service links would add STARLING_* variables.
      enableServiceLinks: false
      securityContext:
        {{- /* The default is not in values.yaml, where Helm would merge it and a parent chart could not remove the user. */}}
        {{- with .Values.podSecurityContext }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
        {{- end }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ quote $name -}} }
      containers:
        - name: starling
          image: {{ include "starling.image" . | quote }}
          args: [up, --log-format, json, --output, json]
          env:
            {{- include "starling.env" . | nindent 12 }}
          ports:
            - {name: peers-tcp, containerPort: 4710, protocol: TCP}
            - {name: peers-quic, containerPort: 4710, protocol: UDP}
            - {name: api, containerPort: 4711}
            - {name: metrics, containerPort: 4712}
          # Startup reads the whole store to verify its checksums.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          # The Service sends requests to a stopping pod for a moment. This uses 5 s of the default grace period of 30 s.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Secrets are mounted whole, because a subPath receives no updates.
          volumeMounts:
            - {name: data, mountPath: /var/lib/starling}
            - {name: bootstrap, mountPath: /run/secrets/starling, readOnly: true}
            - {name: tokens, mountPath: /run/secrets/tokens, readOnly: true}
            {{- if .Values.secrets.tls }}
            - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Commands such as `export --format csv` use temporary files.
        - name: tmp
          emptyDir: {}
        - name: bootstrap
          secret: {secretName: {{ quote .Values.secrets.bootstrap }}, defaultMode: 0440}
        - name: tokens
          secret: {secretName: {{ quote .Values.secrets.tokens }}, defaultMode: 0440, optional: true}
        {{- with .Values.secrets.tls }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size -}} }

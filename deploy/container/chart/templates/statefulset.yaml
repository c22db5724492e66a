{{- $name := include "starling.fullname" . -}}
{{- $seeds := list }}
{{- range until (int (min 3 .Values.replicas)) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s-peers" $name . $name) }}
{{- end -}}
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
      labels: {app.kubernetes.io/name: {{ quote $name -}} }
    spec:
      automountServiceAccountToken: false
      # Service links would add STARLING_* variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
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
            - {name: STARLING_BOOTSTRAP, value: /run/secrets/starling/bootstrap}
            # A new fleet is ready once all of these have answered. Any pod would answer for the service's name.
            - name: STARLING_JOIN
              value: {{ concat $seeds .Values.seeds | join "," | quote }}
            {{- if .Values.seeds }}
            - {name: STARLING_PROFILE, value: wan}
            {{- end }}
            - {name: STARLING_HTTP, value: "0.0.0.0:4711"}
            - {name: STARLING_DECLARED_TOKENS, value: /run/secrets/tokens/tokens.json}
            {{- if .Values.secrets.tls }}
            - {name: STARLING_TLS_CERT, value: /run/secrets/tls/tls.crt}
            - {name: STARLING_TLS_KEY, value: /run/secrets/tls/tls.key}
            {{- else }}
            # Every request needs a token, but is not encrypted.
            - {name: STARLING_BEHIND_PROXY, value: "true"}
            {{- end }}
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
            httpGet: {path: "/readyz?synced&confirmed&fresh", port: metrics}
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

---
# Source: starling/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "starling"
spec:
  maxUnavailable: 1
  # Otherwise two pods that are not ready would block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: "starling"}

---
# Source: starling/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: "starling-peers"
spec:
  clusterIP: None
  # A pod must find its peers before it can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: "starling"}
  ports:
    - {name: peers-tcp, port: 4710, protocol: TCP}
    - {name: peers-quic, port: 4710, protocol: UDP}
    - {name: metrics, port: 4712}
---
# Source: starling/templates/services.yaml
# For applications. It leads only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: "starling"
spec:
  # Idempotency keys, preconditions and expiring entries belong to one node.
  sessionAffinity: ClientIP
  selector: {app.kubernetes.io/name: "starling"}
  ports:
    - {name: api, port: 4711}

---
# Source: starling/templates/statefulset.yaml
# Use `kubectl apply --server-side`: a client-side apply confuses the TCP and UDP entries of port 4710.
# serviceName, podManagementPolicy, selector and volumeClaimTemplates cannot change in an existing fleet.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "starling"
spec:
  serviceName: "starling-peers"
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: "starling"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: "starling"}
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
            matchLabels: {app.kubernetes.io/name: "starling"}
      containers:
        - name: starling
          image: "starling:0.9.0"
          args: [up, --log-format, json, --output, json]
          env:
            - {name: STARLING_BOOTSTRAP, value: /run/secrets/starling/bootstrap}
            # A new fleet is ready once all of these have answered. Any pod would answer for the service's name.
            - name: STARLING_JOIN
              value: "starling-0.starling-peers,starling-1.starling-peers,starling-2.starling-peers"
            - {name: STARLING_HTTP, value: "0.0.0.0:4711"}
            - {name: STARLING_DECLARED_TOKENS, value: /run/secrets/tokens/tokens.json}
            # Every request needs a token, but is not encrypted.
            - {name: STARLING_BEHIND_PROXY, value: "true"}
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
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Secrets are mounted whole, because a subPath receives no updates.
          volumeMounts:
            - {name: data, mountPath: /var/lib/starling}
            - {name: bootstrap, mountPath: /run/secrets/starling, readOnly: true}
            - {name: tokens, mountPath: /run/secrets/tokens, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Commands such as `export --format csv` use temporary files.
        - name: tmp
          emptyDir: {}
        - name: bootstrap
          secret: {secretName: "starling-bootstrap", defaultMode: 0440}
        - name: tokens
          secret: {secretName: "starling-tokens", defaultMode: 0440, optional: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}

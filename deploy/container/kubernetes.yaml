# Three nodes in one space. docs/operate/install.md shows how to build the image and create the secret.
# Use `kubectl apply --server-side`: a client-side apply confuses the TCP and UDP entries of port 4710.
apiVersion: v1
kind: Service
metadata:
  name: starling-peers
spec:
  clusterIP: None
  # A pod must find its peers before it can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: starling}
  ports:
    - {name: peers-tcp, port: 4710, protocol: TCP}
    - {name: peers-quic, port: 4710, protocol: UDP}
    - {name: metrics, port: 4712}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  serviceName: starling-peers
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: starling}
  template:
    metadata:
      labels: {app.kubernetes.io/name: starling}
    spec:
      automountServiceAccountToken: false
      # Service links would add STARLING_* variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: starling
          image: starling:0.6.0 # Replace with the image in your registry.
          args: [up, --log-format, json]
          env:
            - {name: STARLING_BOOTSTRAP, value: /run/secrets/starling/bootstrap}
            # A new fleet is ready once all of these have answered. Any pod would answer for the service's name.
            - name: STARLING_JOIN
              value: starling-0.starling-peers,starling-1.starling-peers,starling-2.starling-peers
          ports:
            - {name: peers-tcp, containerPort: 4710, protocol: TCP}
            - {name: peers-quic, containerPort: 4710, protocol: UDP}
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
            httpGet: {path: "/readyz?synced&confirmed", port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/starling}
            - {name: bootstrap, mountPath: /run/secrets/starling, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Commands such as `export --format csv` use temporary files.
        - name: tmp
          emptyDir: {}
        - name: bootstrap
          secret: {secretName: starling-bootstrap, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}

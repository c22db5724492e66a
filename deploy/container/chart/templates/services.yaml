apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
spec:
  clusterIP: None
  # A pod must find its peers before it can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ .Release.Name -}} }
  ports:
    - {name: peers-tcp, port: 4710, protocol: TCP}
    - {name: peers-quic, port: 4710, protocol: UDP}
    - {name: metrics, port: 4712}
---
# For applications. It leads only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  # Idempotency keys, preconditions and expiring entries belong to one node.
  sessionAffinity: ClientIP
  selector: {app.kubernetes.io/name: {{ .Release.Name -}} }
  ports:
    - {name: api, port: 4711}

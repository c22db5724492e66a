{{- $name := include "starling.fullname" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ print $name "-peers" | quote }}
spec:
  clusterIP: None
  # A pod must find its peers before it can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ quote $name -}} }
  ports:
    - {name: peers-tcp, port: 4710, protocol: TCP}
    - {name: peers-quic, port: 4710, protocol: UDP}
    - {name: metrics, port: 4712}
---
# For applications. It leads only to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
spec:
  # Idempotency keys, preconditions and expiring entries belong to one node.
  sessionAffinity: ClientIP
  selector: {app.kubernetes.io/name: {{ quote $name -}} }
  ports:
    - {name: api, port: 4711}

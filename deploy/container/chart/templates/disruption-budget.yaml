{{- $name := include "starling.fullname" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
spec:
  maxUnavailable: 1
  # Otherwise two pods that are not ready would block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: {{ quote $name -}} }

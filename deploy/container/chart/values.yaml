# docs/operate/containers.md shows how to create the secrets.

# Names all objects and selectors. Empty selects the release's name. A fleet that changes its name gets empty volumes.
fullnameOverride: ""

# Replace with the image in your registry. A string such as `starling:0.9.0` works too.
image:
  repository: starling
  tag: "0.9.0"

replicas: 3

# Each pod's volume. Neither value can change in an existing fleet.
storage:
  size: 5Gi
  # Empty selects the cluster's default.
  className: ""

resources:
  requests: {cpu: 100m, memory: 256Mi}

# The names of Secrets that you create.
secrets:
  # Has the key `bootstrap`.
  bootstrap: starling-bootstrap
  # Has the key `tokens.json`. While it is missing, no token is declared.
  tokens: starling-tokens
  # Has the keys `tls.crt` and `tls.key`. It is required, unless allowPlainHttp is true.
  tls: ""

# Without secrets.tls, serve the API unencrypted. Anyone who can watch the cluster's network then sees tokens and documents.
allowPlainHttp: false

# Addresses of nodes in another cluster with the same bootstrap secret. They also select the profile `wan`.
seeds: []

# These four are copied into the pod's spec.
imagePullSecrets: []
nodeSelector: {}
tolerations: []
affinity: {}

podAnnotations: {}
# Only the pods get these. The label app.kubernetes.io/name belongs to the selectors, and cannot be replaced.
podLabels: {}

# Replaces the whole default context, which runs as user and group 10001. A node refuses a key file of another user.
podSecurityContext: {}

# Variables for the node, such as `{name: STARLING_HTTP, value: "[::]:4711"}`. Each replaces the chart's own of that name.
env: []

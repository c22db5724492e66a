# docs/operate/containers.md shows how to create the secrets.

# Names all objects and selectors. Empty selects the release's name. A fleet that changes its name gets empty volumes.
fullnameOverride: ""

# Replace with the image in your registry. A string such as `starling:0.8.0` works too.
image:
  repository: starling
  tag: "0.8.0"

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
  # Has the keys `tls.crt` and `tls.key`. Without a name, the API is not encrypted.
  tls: ""

# Addresses of nodes in another cluster with the same bootstrap secret. They also select the profile `wan`.
seeds: []

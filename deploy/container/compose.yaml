# Three nodes in one space. docs/operate/install.md shows how to build the image and create the secret.
name: starling

x-node: &node
  image: starling:0.6.0
  pull_policy: never
  restart: unless-stopped
  read_only: true
  # Commands such as `export --format csv` use temporary files.
  tmpfs: ["/tmp:mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [bootstrap]
  environment:
    STARLING_BOOTSTRAP: /run/secrets/bootstrap
    STARLING_JOIN: node-1,node-2,node-3

services:
  node-1:
    <<: *node
    hostname: node-1
    volumes: ["node-1:/var/lib/starling"]
  node-2:
    <<: *node
    hostname: node-2
    volumes: ["node-2:/var/lib/starling"]
  node-3:
    <<: *node
    hostname: node-3
    volumes: ["node-3:/var/lib/starling"]

volumes:
  node-1:
  node-2:
  node-3:

secrets:
  bootstrap:
    file: secrets/bootstrap

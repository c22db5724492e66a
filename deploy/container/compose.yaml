# Three nodes in one space, and an example application. docs/operate/containers.md shows how to create the secrets.
name: starling

x-container: &container
  image: starling:0.9.0
  pull_policy: never
  restart: unless-stopped
  read_only: true
  # Commands such as `export --format csv` use temporary files.
  tmpfs: ["/tmp:mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  secrets: [bootstrap]
  networks:
    default:
      # Applications use this name, which leads to every running node.
      aliases: [starling]
  environment:
    STARLING_BOOTSTRAP: /run/secrets/bootstrap
    STARLING_JOIN: node-1,node-2,node-3
    STARLING_HTTP: 0.0.0.0:4711
    # Every request needs a token, but is not encrypted. Do not publish the port without TLS.
    STARLING_BEHIND_PROXY: "true"
    STARLING_DECLARED_TOKENS: /run/secrets/tokens/tokens.json

# A directory, because a container would not see that a mounted file was replaced.
x-tokens: &tokens ./secrets/tokens:/run/secrets/tokens:ro

services:
  node-1:
    <<: *node
    hostname: node-1
    volumes: ["node-1:/var/lib/starling", *tokens]
  node-2:
    <<: *node
    hostname: node-2
    volumes: ["node-2:/var/lib/starling", *tokens]
  node-3:
    <<: *node
    hostname: node-3
    volumes: ["node-3:/var/lib/starling", *tokens]

  # Follows the flag app/flags/banner, and reports each value in app/seen. It starts only when it is named.
  app:
    <<: *container
    profiles: [app]
    command:
      - sync
      - app/flags/
      - --to=/tmp/flags
      - --min=1
      - --exec=starling put app/seen - --confirm 1 < /tmp/flags/banner.json
    environment:
      STARLING_NODE: http://starling:4711
      STARLING_TOKEN_FILE: /run/secrets/app/token
    volumes: ["./secrets/app:/run/secrets/app:ro"]
    # The image's health check is for nodes.
    healthcheck: {disable: true}

volumes:
  node-1:
  node-2:
  node-3:

secrets:
  bootstrap:
    file: secrets/bootstrap

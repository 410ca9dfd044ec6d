# A secured cluster of three servers on one machine, from the image that packaging/Containerfile builds:
#
#   docker compose run --rm ca    # once: creates the certificate authority (CA)
#   docker compose up --wait
#   docker compose exec meshkv-1 /meshkv members
name: meshkv

x-server: &server
  image: meshkv
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  # The image checks only that the agent does not hang. With this check, "up --wait" waits until the nodes are ready.
  healthcheck:
    test: [CMD, /meshkv, wait, --timeout=5s]
    interval: 5s
    timeout: 10s
    start_period: 1m
    retries: 6
  command:
    - agent
    - --authority=/ca/authority.pem
    - --bootstrap-servers=meshkv-1,meshkv-2,meshkv-3
    - --join=meshkv-1,meshkv-2,meshkv-3
    - --http=:7951

services:
  # A node is named after its host.
  meshkv-1:
    <<: *server
    hostname: meshkv-1
    ports: ["127.0.0.1:7951:7951"]
    volumes: ["data-1:/data", "ca:/ca:ro"]
  meshkv-2:
    <<: *server
    hostname: meshkv-2
    ports: ["127.0.0.1:7952:7951"]
    volumes: ["data-2:/data", "ca:/ca:ro"]
  meshkv-3:
    <<: *server
    hostname: meshkv-3
    ports: ["127.0.0.1:7953:7951"]
    volumes: ["data-3:/data", "ca:/ca:ro"]

  ca:
    image: meshkv
    pull_policy: never
    profiles: [setup] # "up" does not start it
    network_mode: none
    command: [ca, init, --out=/data]
    volumes: ["ca:/data"]

volumes:
  ca: # contains the CA's private key
  data-1:
  data-2:
  data-3:

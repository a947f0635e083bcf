# A network of four on one machine, for trials: its keys are not encrypted, and anybody on this machine may write.
# In a release folder: docker compose up --build --wait. It needs Docker 26 and Compose 2.26, or later ones.
name: synod

x-container: &container
  image: synod:local
  pull_policy: never
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-replica: &replica
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits: { core: 0 }
  depends_on:
    init: { condition: service_completed_successfully }

services:
  # Founds the network at the first start. The HTTP API must listen on the container's interface to be published.
  init:
    <<: *container
    build: .
    pull_policy: build
    network_mode: none
    healthcheck: { disable: true }
    volumes: ["net:/var/lib/synod"]
    entrypoint: [sh, -ec]
    command:
      - |
        [ ! -e net/genesis.json ] || exit 0
        synod init net --unencrypted --open --name compose --hosts node-0:7000,node-1:7001,node-2:7002,node-3:7003
        sed -i 's/"127.0.0.1"/"0.0.0.0"/' net/*/config.json
        for node in net/node-*; do cp net/client.key $$node; done

  # Each replica sees only its own folder.
  node-0:
    <<: *replica
    ports: ["127.0.0.1:8000:8000"]
    volumes: [{ type: volume, source: net, target: /var/lib/synod, volume: { subpath: net/node-0 } }]
  node-1:
    <<: *replica
    ports: ["127.0.0.1:8001:8001"]
    volumes: [{ type: volume, source: net, target: /var/lib/synod, volume: { subpath: net/node-1 } }]
  node-2:
    <<: *replica
    ports: ["127.0.0.1:8002:8002"]
    volumes: [{ type: volume, source: net, target: /var/lib/synod, volume: { subpath: net/node-2 } }]
  node-3:
    <<: *replica
    ports: ["127.0.0.1:8003:8003"]
    volumes: [{ type: volume, source: net, target: /var/lib/synod, volume: { subpath: net/node-3 } }]

volumes:
  net:

# A three-node cluster that can grow to six nodes.
#
#   docker-compose up -d                    # node1 to node3
#   docker-compose --profile grow up -d     # add node4
#   docker-compose up -d node5 node6        # add more
#   docker-compose --profile all down       # stop all nodes; -v also deletes their data
#
# From the host, nodeN is at 127.0.0.1:808N (set PORTN to change it), and at 127.0.0.1:700N for Redis Cluster clients
# (REDIS_PORTN). Inside the Compose network, clients use nodeN:8080 and nodeN:700N.
# Each node stays within 1 GiB of memory (set NODE_MEMORY to change it).
# The nodes trust the Compose network. A published port forwards from that network's gateway, so it must stay on 127.0.0.1.
x-node: &node
  image: roundhouse:local
  # node1 builds the image for all nodes. Compose can fail if several services export the same tag.
  pull_policy: never
  # Docker restarts a crashed node. A node that was stopped or has left the cluster exits with status 0 and stays
  # stopped, so run `docker-compose up -d` again after a reboot.
  restart: on-failure
  # A node needs up to 8 s to transfer its leaderships.
  stop_grace_period: 15s
  cap_drop: [ALL]
  security_opt: ['no-new-privileges:true']
x-settings: &settings
  MEMORY: ${NODE_MEMORY:-1GiB}
  # The host may sleep, or be off for months, so the nodes follow its clock at once.
  CLOCK_JUMP_MAX: '0'
  # Docker Desktop can forward from 192.168.65.1 instead, and a Podman machine from 192.168.127.1.
  TRUSTED_NETWORKS: local-subnets,192.168.65.1,192.168.127.1

services:
  node1:
    <<: *node
    build:
      context: .
      args:
        NODE_IMAGE: ${NODE_IMAGE:-node:24-bookworm-slim}
        NPM_REGISTRY: ${NPM_REGISTRY:-}
    environment:
      <<: *settings
      NODE_ID: node1
      # node1 bootstraps only after all seeds report that they know no cluster, so losing its volume cannot create a second one.
      BOOTSTRAP: 'true'
      SEED: node2:8080,node3:8080
      ADVERTISE_ADDR: node1:8080
      ADVERTISE_CLIENT_ADDR: 127.0.0.1:${PORT1:-8081}
      REDIS_CLUSTER_PORT: ${REDIS_PORT1:-7001}
      # The ports for Loggerhead clients.
      READ_PORT: 19998
      WRITE_PORT: 19999
    ports:
      - 127.0.0.1:${PORT1:-8081}:8080
      - 127.0.0.1:${REDIS_PORT1:-7001}:${REDIS_PORT1:-7001}
      - 127.0.0.1:${READ_PORT:-19998}:19998
      - 127.0.0.1:${WRITE_PORT:-19999}:19999
    volumes: ['node1:/data']
  node2:
    <<: *node
    environment:
      <<: *settings
      NODE_ID: node2
      SEED: node1:8080,node3:8080
      ADVERTISE_ADDR: node2:8080
      ADVERTISE_CLIENT_ADDR: 127.0.0.1:${PORT2:-8082}
      REDIS_CLUSTER_PORT: ${REDIS_PORT2:-7002}
    ports:
      - 127.0.0.1:${PORT2:-8082}:8080
      - 127.0.0.1:${REDIS_PORT2:-7002}:${REDIS_PORT2:-7002}
    volumes: ['node2:/data']
  node3:
    <<: *node
    environment:
      <<: *settings
      NODE_ID: node3
      SEED: node1:8080,node2:8080
      ADVERTISE_ADDR: node3:8080
      ADVERTISE_CLIENT_ADDR: 127.0.0.1:${PORT3:-8083}
      REDIS_CLUSTER_PORT: ${REDIS_PORT3:-7003}
    ports:
      - 127.0.0.1:${PORT3:-8083}:8080
      - 127.0.0.1:${REDIS_PORT3:-7003}:${REDIS_PORT3:-7003}
    volumes: ['node3:/data']
  node4:
    <<: *node
    profiles: [grow, all]
    environment:
      <<: *settings
      NODE_ID: node4
      SEED: node1:8080,node2:8080,node3:8080
      ADVERTISE_ADDR: node4:8080
      ADVERTISE_CLIENT_ADDR: 127.0.0.1:${PORT4:-8084}
      REDIS_CLUSTER_PORT: ${REDIS_PORT4:-7004}
    ports:
      - 127.0.0.1:${PORT4:-8084}:8080
      - 127.0.0.1:${REDIS_PORT4:-7004}:${REDIS_PORT4:-7004}
    volumes: ['node4:/data']
  node5:
    <<: *node
    profiles: [all]
    environment:
      <<: *settings
      NODE_ID: node5
      SEED: node1:8080,node2:8080,node3:8080
      ADVERTISE_ADDR: node5:8080
      ADVERTISE_CLIENT_ADDR: 127.0.0.1:${PORT5:-8085}
      REDIS_CLUSTER_PORT: ${REDIS_PORT5:-7005}
    ports:
      - 127.0.0.1:${PORT5:-8085}:8080
      - 127.0.0.1:${REDIS_PORT5:-7005}:${REDIS_PORT5:-7005}
    volumes: ['node5:/data']
  node6:
    <<: *node
    profiles: [all]
    environment:
      <<: *settings
      NODE_ID: node6
      SEED: node1:8080,node2:8080,node3:8080
      ADVERTISE_ADDR: node6:8080
      ADVERTISE_CLIENT_ADDR: 127.0.0.1:${PORT6:-8086}
      REDIS_CLUSTER_PORT: ${REDIS_PORT6:-7006}
    ports:
      - 127.0.0.1:${PORT6:-8086}:8080
      - 127.0.0.1:${REDIS_PORT6:-7006}:${REDIS_PORT6:-7006}
    volumes: ['node6:/data']

volumes:
  node1:
  node2:
  node3:
  node4:
  node5:
  node6:

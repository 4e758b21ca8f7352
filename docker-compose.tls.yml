# The cluster with TLS. Run ./certs.sh (and `./certs.sh node5 node6` before you add those nodes), then:
#   docker-compose -f docker-compose.yml -f docker-compose.tls.yml up -d
# From the host: TLS_CA_PATH=certs/ca.crt TLS_CERT_PATH=certs/root.crt TLS_KEY_PATH=certs/root.key roundhouse get k
#
# The keys belong to the user who ran certs.sh, but nodes run as another user. The `certs` service therefore copies each
# node's files into a volume of its own and exits. After ./certs.sh has renewed certificates, run the command above with
# `run --rm certs` instead of `up -d`; nodes reload the files automatically.
x-tls-node: &tls-node
  depends_on:
    certs:
      condition: service_completed_successfully
x-tls: &tls
  # The CLI in the container uses these too.
  TLS_CERT_PATH: /certs/node.crt
  TLS_KEY_PATH: /certs/node.key
  TLS_CA_PATH: /certs/ca.crt
  # Every caller needs a certificate.
  TRUSTED_NETWORKS: ''

services:
  certs:
    # The base image has the nodes' user, and exists before node1 has built roundhouse:local.
    image: ${NODE_IMAGE:-node:24-bookworm-slim}
    user: root
    network_mode: none
    cap_drop: [ALL]
    # Needed to read another user's keys and to change their owner.
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    security_opt: ['no-new-privileges:true']
    volumes:
      - './certs:/from:ro'
      - 'certs1:/to/node1'
      - 'certs2:/to/node2'
      - 'certs3:/to/node3'
      - 'certs4:/to/node4'
      - 'certs5:/to/node5'
      - 'certs6:/to/node6'
    entrypoint: ['/bin/sh', '-euc']
    command:
      - |
        put() { # FROM TO MODE: atomic, because a node may be reading
          install -o node -g node -m "$$3" "$$1" "$$2.new"
          mv "$$2.new" "$$2"
        }
        [ -f /from/ca.crt ] || { echo 'certs/ca.crt is missing: run ./certs.sh first' >&2; exit 1; }
        for node in node1 node2 node3 node4 node5 node6; do
          [ -f "/from/$$node.crt" ] || continue
          put "/from/$$node.key" "/to/$$node/node.key" 0400
          put "/from/$$node.crt" "/to/$$node/node.crt" 0444
          put /from/ca.crt "/to/$$node/ca.crt" 0444
        done
  node1:
    <<: *tls-node
    environment: *tls
    volumes: ['certs1:/certs:ro']
  node2:
    <<: *tls-node
    environment: *tls
    volumes: ['certs2:/certs:ro']
  node3:
    <<: *tls-node
    environment: *tls
    volumes: ['certs3:/certs:ro']
  node4:
    <<: *tls-node
    environment: *tls
    volumes: ['certs4:/certs:ro']
  node5:
    <<: *tls-node
    environment: *tls
    volumes: ['certs5:/certs:ro']
  node6:
    <<: *tls-node
    environment: *tls
    volumes: ['certs6:/certs:ro']

volumes:
  certs1:
  certs2:
  certs3:
  certs4:
  certs5:
  certs6:

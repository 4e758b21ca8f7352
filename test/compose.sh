#!/usr/bin/env bash
# Tests docker-compose.yml end to end. It builds the image, starts three nodes, and reaches them from the host and from
# inside the network, also with Kafka clients. It then adds a fourth node, kills processes with -9, recreates all
# containers on their volumes, lets addresses change hands, doubles the shards for a fifth node, removes a node, and deletes a volume. Finally it starts over
# beside a running node4, and tests docker-compose.tls.yml.
# The script needs kcat. It prints each check, exits with status 0 only if all of them pass, and
# always removes its containers, volumes and network.
#
#   PORT1 … PORT6       host ports (default: 8081 … 8086, or other ports if one is in use)
#   NODE_IMAGE          base image (default: node:24-bookworm-slim, if it is present or can be pulled)
#   BASE_IMAGE_SCRIPT   without a registry: a script that starts an engine, builds a base image and prints its name
#   NPM_REGISTRY        alternative registry for `npm ci` in the image
set -euo pipefail
cd "$(dirname "$0")/.."

base_image_script=${BASE_IMAGE_SCRIPT:-../shared/docker/base-image.sh}
default_image=node:24-bookworm-slim
image=roundhouse:local
export COMPOSE_PROJECT_NAME=roundhouse-test
work=$(mktemp -d)
# Save stderr, because the trap may run inside a command whose stderr is redirected.
exec 3>&2
passed=0

say() { printf '\n== %s\n' "$*"; }
ok() { passed=$((passed + 1)) && printf 'ok   %s\n' "$*"; }
fail() {
  printf 'FAIL %s\n' "$*" >&2
  compose --profile all ps >&2 2>/dev/null || true
  compose --profile all logs --no-color --tail=20 2>/dev/null | cut -c -300 >&2 || true
  exit 1
}
compose() { if command -v docker-compose >/dev/null; then docker-compose "$@"; else docker compose "$@"; fi; }
# Shows the output of a command only if it fails.
quiet() { "$@" >"$work/output" 2>&1 || { cat "$work/output" >&2 && fail "$*"; }; }
# Compose with TLS. This run creates the certificates in its own directory.
tls_compose() {
  compose --project-directory "$work" -f "$PWD/docker-compose.yml" -f "$PWD/docker-compose.tls.yml" "$@"
}
remove_all() { tls_compose --profile all down -v --remove-orphans >/dev/null 2>&1 || true; }
cleanup() {
  local status=$?
  trap - EXIT INT TERM
  remove_all
  rm -rf "$work"
  if [ "$status" != 0 ]; then printf '\n== compose: FAILED with %s after %s checks\n' "$status" "$passed" >&3; fi
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# The client on the host runs the image's program with this checkout's packages.
roundhouse() { node "$work/dist/main.js" "$@"; }
# A client inside the network runs in its own container.
inside() { docker run --rm --network "${COMPOSE_PROJECT_NAME}_default" "$image" "$@"; }
# kafka_inside ARGUMENT…: runs test/deploy/kafka-client.cjs there.
kafka_inside() {
  timeout 120 docker run --rm --network "${COMPOSE_PROJECT_NAME}_default" --entrypoint node \
    -v "$PWD/node_modules/kafkajs:/client/node_modules/kafkajs:ro" -v "$PWD/test/deploy/kafka-client.cjs:/client/main.cjs:ro" \
    "$image" --no-warnings /client/main.cjs "$@"
}
# kafka PORT ARGUMENT…: runs kcat on the host.
kafka() { timeout 120 kcat -q -b "127.0.0.1:$1" "${@:2}"; }
brokers() { kafka "$1" -L | awk '$1 == "broker" { print $4 }' | xargs; }

# is 'a description' expected actual
is() { if [ "$2" = "$3" ]; then ok "$1: $3"; else fail "$1: expected '$2', got '$3'"; fi; }
# so 'a description' command…: checks that the command succeeds.
so() {
  local what=$1
  shift
  if "$@"; then ok "$what"; else fail "$what"; fi
}
# watched COMMAND…: runs a client command that reports progress, and prints its last lines.
watched() {
  local status=0
  timeout 180 node "$work/dist/main.js" "$@" >"$work/output" 2>&1 || status=$?
  tail -n 2 "$work/output"
  return "$status"
}
# within SECONDS 'a description' command…: retries until the command succeeds.
within() {
  local from=$SECONDS deadline=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    if [ "$SECONDS" -ge "$deadline" ]; then fail "$what: not in time"; fi
    sleep 0.5
  done
  ok "$what ($((SECONDS - from)) s)"
}

# look PORT 'expression': evaluates a JavaScript expression in which `s` is the cluster status.
look() {
  roundhouse status --node "127.0.0.1:$1" --timeout 20s -o json |
    node -e 'const s = JSON.parse(require("fs").readFileSync(0, "utf8")); console.log(s.error ?? eval(process.argv[1]))' "$2"
}
judge() {
  local found
  found=$(look "$@")
  [ "$found" = true ] || { echo "$found" >&2 && return 1; }
}
container() { compose --profile all ps -a -q "$@"; }
inspect() { docker inspect -f "$1" $(container "${@:2}") | xargs; }
healthy() { [ "$(inspect '{{.State.Health.Status}}' "$1")" = healthy ]; }
exited() { [ "$(inspect '{{.State.Status}}' "$1")" = exited ]; }
restarts() { [ "$(inspect '{{.RestartCount}}' "$1")" -ge "$2" ]; }
# logged NODE 'text': succeeds if the node has logged the text since its container was created.
logged() { compose --profile all logs --no-color "$1" 2>&1 | grep -F -- "$2" >/dev/null; }
not() { ! "$@"; }
alive() { judge "$1" "s.nodes.filter(n => n.state === 'alive').length === $2"; }
whole() { judge "$1" "s.shards.length > 0 && s.shards.every(x => x.leader !== null && x.voters.length === 3)"; }
# Replicas and leaders are within the placement bound, max(⌈mean⌉, ⌊1.1 × mean⌋), and no moves are pending.
balanced() {
  judge "$1" "(within => s.rebalance.state === 'idle' && within(n => n.replicas) && within(n => n.leaders))(
    of => { const all = s.nodes.map(of), mean = all.reduce((a, b) => a + b) / all.length
      return all.every(n => n > 0 && n <= Math.max(Math.ceil(mean), Math.floor(1.1 * mean))) })"
}
# kill9 NODE…: kills the processes together from outside their containers, so that the engine sees a crash.
kill9() {
  local pids
  pids=$(inspect '{{.State.Pid}}' "$@")
  docker run --rm --pid host --user root --entrypoint node "$image" \
    -e 'for (const pid of process.argv.slice(1)) process.kill(Number(pid), "SIGKILL")' $pids
}
free() {
  node -e '
    let open = process.argv.length - 1
    for (const port of process.argv.slice(1))
      require("net").createServer().on("error", () => process.exit(1))
        .listen(Number(port), "127.0.0.1", function () { this.close(() => --open || process.exit(0)) })' "$@"
}

# --- An engine and an image -----------------------------------------------------------------------------------------

if [ -z "${NODE_IMAGE:-}" ]; then
  if docker image inspect "$default_image" >/dev/null 2>&1 || timeout 60 docker pull -q "$default_image" >/dev/null 2>&1; then
    NODE_IMAGE=$default_image
  elif [ -f "$base_image_script" ]; then
    say "no image registry: a base image is made here"
    NODE_IMAGE=$(bash "$base_image_script" | tail -n 1)
  else
    echo "needs docker and $default_image, or BASE_IMAGE_SCRIPT" >&2
    exit 1
  fi
fi
export NODE_IMAGE
say "base image $NODE_IMAGE, engine $(docker version -f '{{.Server.Version}}'), compose $(compose version --short 2>/dev/null | head -n 1)"

remove_all
if [ -z "${PORT1:-}${PORT2:-}${PORT3:-}${PORT4:-}" ] && ! free 8081 8082 8083 8084 8085 8086 19998 19999; then
  export PORT1=18081 PORT2=18082 PORT3=18083 PORT4=18084 PORT5=18085 PORT6=18086 READ_PORT=29998 WRITE_PORT=29999
  echo "8081 … 8086, 19998 or 19999 are taken: $PORT1 … $PORT6, $READ_PORT and $WRITE_PORT instead"
fi
p1=${PORT1:-8081} p2=${PORT2:-8082} p3=${PORT3:-8083} p4=${PORT4:-8084}

say 'docker-compose up without an image: it is built, and three nodes start'
build_args=()
for name in HTTP_PROXY HTTPS_PROXY NO_PROXY; do
  if [ -n "${!name:-}" ]; then build_args+=(--build-arg "$name=${!name}"); fi
done
# `up` takes no build arguments, so behind a proxy it needs the layers in the cache.
if ((${#build_args[@]} > 0)); then quiet compose build --force-rm "${build_args[@]}"; fi
docker rmi --no-prune "$image" >/dev/null 2>&1 || true
quiet compose up -d
docker image inspect -f 'image of {{.Size}} bytes' "$image"
is 'the image runs as' node "$(docker image inspect -f '{{.Config.User}}' "$image")"
so 'the image contains no source and no build tools' docker run --rm --entrypoint sh "$image" \
  -c 'test -f /app/dist/main.js && test ! -e /app/src && test ! -e /app/node_modules/typescript'
from_image=$(docker create "$image")
quiet docker cp "$from_image:/app/dist" "$work/dist"
quiet docker cp "$from_image:/app/package.json" "$work/package.json"
quiet docker rm -v "$from_image"
ln -s "$PWD/node_modules" "$work/node_modules"

# --- Three nodes ----------------------------------------------------------------------------------------------------

so 'health --wait returns' watched health --wait --nodes 3 --node "127.0.0.1:$p1"
for node in node1 node2 node3; do within 90 "$node is healthy" healthy "$node"; done
within 60 'three members' alive "$p1" 3
within 90 'every shard has a leader and three voters' whole "$p1"
within 60 'balanced' balanced "$p1"
roundhouse status --node "127.0.0.1:$p1"
cluster=$(look "$p1" s.cluster_id)
is 'addresses for peers and for clients outside' \
  "node1:8080 127.0.0.1:$p1 node2:8080 127.0.0.1:$p2 node3:8080 127.0.0.1:$p3" \
  "$(look "$p2" 's.nodes.map(n => `${n.address} ${n.client_address}`).sort().join(" ")')"
is 'the container runs as' node "$(compose exec -T node1 id -un | tr -d '\r')"

say 'set and get through every node, from this machine'
for port in "$p1" "$p2" "$p3"; do
  is "set through $port" OK "$(roundhouse set "greeting-$port" "hello from $port" --node "127.0.0.1:$port")"
  for other in "$p1" "$p2" "$p3"; do
    is "get through $other" "hello from $port" "$(roundhouse get "greeting-$port" --node "127.0.0.1:$other")"
  done
done

say 'set and get inside the network'
is 'set through node1:8080' OK "$(inside set greeting-inside 'hello from inside' --node node1:8080)"
for node in node1 node2 node3; do
  is "get through $node:8080" 'hello from inside' "$(inside get greeting-inside --node "$node:8080")"
done
is "get through $p2, from this machine" 'hello from inside' "$(roundhouse get greeting-inside --node "127.0.0.1:$p2")"

say 'the image alone serves only its own container'
alone=$(docker run -d --rm --network "${COMPOSE_PROJECT_NAME}_default" --network-alias alone \
  --label "com.docker.compose.project=$COMPOSE_PROJECT_NAME" --label com.docker.compose.service=alone \
  --label com.docker.compose.oneoff=False "$image" serve --node-id alone --bootstrap --shard-count 1)
within 60 'its own container is served' docker exec "$alone" roundhouse set k v --node 127.0.0.1:8080
rejection=$(inside get k --node alone:8080 2>&1 || true)
quiet docker stop "$alone"
so 'another container is told the remedies' grep -q -- 'NOAUTH.*--trusted-networks' <<<"$rejection"
is 'the published ports' 127.0.0.1 \
  "$(inspect '{{range .HostConfig.PortBindings}}{{range .}}{{println .HostIp}}{{end}}{{end}}' node1 node2 node3 | xargs -n 1 | sort -u)"

say 'Kafka clients on this machine and inside the network'
for port in "$p1" "$p2" "$p3"; do
  is "kcat -L through $port" "127.0.0.1:$p1 127.0.0.1:$p2 127.0.0.1:$p3" "$(brokers "$port")"
done
for node in node1 node2 node3; do
  is "brokers through $node:8080" 'node1:8080 node2:8080 node3:8080' "$(kafka_inside "$node:8080" brokers)"
done
quiet roundhouse stream create news --partitions 12 --node "127.0.0.1:$p1"
is 'the leaders of the partitions' '1, 2, 3,' "$(kafka "$p1" -L -t news | awk '$1 == "partition" { print $4 }' | sort -u | xargs)"
for partition in $(seq 0 11); do quiet kafka "$p1" -P -t news -p "$partition" <<<"$partition"; done
quiet kafka_inside node2:8080 produce news $(seq 12 23)
is 'kcat consumes the records of both sides' "$(seq 0 23 | xargs)" "$(kafka "$p3" -C -t news -e | sort -n | xargs)"
is 'so does a group on this machine' "$(seq 0 23 | xargs)" \
  "$(kafka "$p2" -G outside -X auto.offset.reset=earliest -c 24 news | sort -n | xargs)"
is 'and a group inside' "$(seq 0 23 | xargs)" "$(kafka_inside node3:8080 consume news 24 | sort -n | xargs)"

# --- A fourth -------------------------------------------------------------------------------------------------------

say 'load, and docker-compose --profile grow up: a fourth node'
keys=() pairs=() expected=()
# load ROUND: writes this round's values to 500 keys and checks the acknowledgment.
load() {
  keys=() pairs=() expected=()
  for i in $(seq 500); do
    keys+=("key-$i")
    pairs+=("key-$i" "value-$i-$1")
    expected+=("\"value-$i-$1\"")
  done
  is "500 keys written, round $1" OK "$(roundhouse run MSET "${pairs[@]}" --node "$2" --timeout 20s)"
}
values() { roundhouse run MGET "${keys[@]}" --node "127.0.0.1:$1" --timeout 20s | sed -E 's/^ *[0-9]+\) //'; }
holds() { [ "$(values "$1")" = "$(printf '%s\n' "${expected[@]}")" ]; }
load 1 "127.0.0.1:$p1"
before=$(container node1 node2 node3)
places='s.shards.flatMap(x => [...x.voters, ...x.learners].map(n => x.shard_id + "/" + n)).join(" ")'
placed=$(look "$p1" "$places")
quiet compose --profile grow up -d --no-build
so 'the other containers stay' [ "$before" = "$(container node1 node2 node3)" ]
so 'rebalance --watch --nodes 4 returns' watched rebalance --watch --nodes 4 --node "127.0.0.1:$p2"
so 'four members' alive "$p1" 4
within 60 'balanced, in replicas and leaders' balanced "$p3"
within 60 'every shard has a leader and three voters' whole "$p4"
roundhouse status --node "127.0.0.1:$p4"
moved=$(comm -13 <(tr ' ' '\n' <<<"$placed" | sort) <(look "$p1" "$places" | tr ' ' '\n' | sort) | wc -l | xargs)
share=$(look "$p1" 'Math.floor(s.nodes.reduce((sum, n) => sum + n.replicas, 0) / 4)')
so "$moved replicas moved for a share of $share: at most 1.15 times that" [ $((moved * 100)) -le $((share * 115)) ]
for port in "$p1" "$p2" "$p3" "$p4"; do so "the 500 keys through $port" holds "$port"; done
within 60 'node4 is healthy' healthy node4
is 'the shards of four nodes' 8 "$(look "$p1" s.shards.length)"
is 'kcat -L lists node4' "127.0.0.1:$p1 127.0.0.1:$p2 127.0.0.1:$p3 127.0.0.1:$p4" "$(brokers "$p4")"

# --- Crashes --------------------------------------------------------------------------------------------------------

say 'docker-compose kill of node2, and start'
quiet compose kill -s SIGKILL node2
load 2 "127.0.0.1:$p1,127.0.0.1:$p3"
so 'the 500 keys without node2' holds "$p3"
quiet compose start node2
within 60 'node2 responds' roundhouse health --node "127.0.0.1:$p2"
within 60 'four members again' alive "$p1" 4
so 'node2 serves the writes that it missed' holds "$p2"

say 'kill -9 of the process of node3: the engine starts it again'
kill9 node3
within 60 'node3 was restarted' restarts node3 1
within 60 'node3 responds' roundhouse health --node "127.0.0.1:$p3"
so 'the 500 keys through node3' holds "$p3"

say 'kill -9 of all four processes at once'
load 3 "127.0.0.1:$p2"
kill9 node1 node2 node3 node4
for port in "$p1" "$p2" "$p3" "$p4"; do within 60 "$port responds" roundhouse health --node "127.0.0.1:$port"; done
within 60 'every shard has a leader and three voters' whole "$p1"
for port in "$p1" "$p4"; do so "the 500 keys through $port" holds "$port"; done

# --- Stop, down, up -------------------------------------------------------------------------------------------------

say 'docker-compose stop, down and up again'
from=$SECONDS
quiet compose --profile grow stop
is 'exit codes' '0 0 0 0' "$(inspect '{{.State.ExitCode}}')"
echo "after $((SECONDS - from)) s"
quiet compose --profile grow down
is 'containers left' '' "$(container)"
quiet compose --profile grow up -d --no-build
within 90 'four members' alive "$p1" 4
within 60 'every shard has a leader and three voters' whole "$p1"
is 'the same cluster' "$cluster" "$(look "$p2" s.cluster_id)"
so 'the 500 keys from the named volumes' holds "$p2"
is 'brokers in the new network' 'node1:8080 node2:8080 node3:8080 node4:8080' "$(kafka_inside node4:8080 brokers)"
is 'the Kafka records' "$(seq 0 23 | xargs)" "$(kafka "$p4" -C -t news -e | sort -n | xargs)"

# --- Addresses change hands -----------------------------------------------------------------------------------------

ip_of() { inspect '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$1"; }
# The engine gives a container the lowest free address when it starts, so the order of the starts decides.
by_address() { for node in "$@"; do echo "$(ip_of "$node") $node"; done | sort -V | cut -d ' ' -f 2 | xargs; }

say 'node2 and node3 restart, and exchange their addresses'
read -r low high <<<"$(by_address node2 node3)"
addresses="$(ip_of "$low") $(ip_of "$high")"
quiet compose stop node2 node3
for node in "$high" "$low"; do quiet docker start "$(container "$node")"; done
is "the addresses of $high and $low" "$addresses" "$(ip_of "$high") $(ip_of "$low")"
for port in "$p1" "$p2" "$p3" "$p4"; do within 60 "$port sees four members" alive "$port" 4; done
within 60 'every shard has a leader and three voters' whole "$p1"
load 4 "127.0.0.1:$p2"
for port in "$p1" "$p3"; do so "the 500 keys through $port" holds "$port"; done

say 'a fifth node takes the address of a stopped one, and the shards double without that one'
address=$(ip_of node3)
quiet compose stop node3
quiet compose up -d --no-build node5
is 'the address of node5' "$address" "$(ip_of node5)"
within 90 'node5 is alive, and node3 is not' judge "$p1" \
  "s.nodes.filter(n => n.state === 'alive').map(n => n.node_id).sort().join() === 'node1,node2,node4,node5'"
within 120 'the cluster has 16 shards' judge "$p1" 's.shards.length === 16 && s.rebalance.doubling === undefined'
so 'the 500 keys in the new shards' holds "$p2"
load 5 "127.0.0.1:$p1"
quiet compose start node3
for port in "$p1" "$p3"; do within 60 "$port sees five members" alive "$port" 5; done
so 'the 500 keys through node3, at its new address' holds "$p3"
so 'rebalance --watch --nodes 5 returns' watched rebalance --watch --nodes 5 --node "127.0.0.1:$p3"
within 60 'balanced' balanced "$p3"
so 'the replicas are equal' watched verify --node "127.0.0.1:$p3"
is 'the Kafka records' "$(seq 0 23 | xargs)" "$(kafka "$p3" -C -t news -e | sort -n | xargs)"
quiet kafka "$p1" -P -t news <<<24
is 'the Kafka group continues at its offsets' 24 "$(kafka "$p3" -G outside -X auto.offset.reset=earliest -c 1 news)"
so 'leave node5 completes' watched leave node5 --node "127.0.0.1:$p1"
within 30 'its container exits' exited node5
quiet compose --profile all rm -f node5
quiet docker volume rm "${COMPOSE_PROJECT_NAME}_node5"

# --- A node leaves --------------------------------------------------------------------------------------------------

say 'leave node4'
so 'leave completes' watched leave node4 --node "127.0.0.1:$p1"
within 30 'its container exits' exited node4
is 'its exit code' 0 "$(inspect '{{.State.ExitCode}}' node4)"
within 60 'every shard has a leader and three voters' whole "$p2"
within 60 'balanced' balanced "$p2"
so 'node4 is not restarted' exited node4
for port in "$p1" "$p2" "$p3"; do so "the 500 keys through $port" holds "$port"; done

# --- A lost volume --------------------------------------------------------------------------------------------------

say 'node1, which bootstrapped the cluster, loses its volume while all are down'
quiet compose down
quiet docker volume rm "${COMPOSE_PROJECT_NAME}_node1"
quiet compose up -d --no-build node1
within 60 'node1 waits for its seeds' logged node1 'waiting for a seed before bootstrapping a cluster'
sleep 5
so 'node1 does not bootstrap while its seeds are down' not logged node1 'bootstrapped a cluster'
so 'node1 does not report itself healthy' not roundhouse health --node "127.0.0.1:$p1" --timeout 2s
quiet compose up -d --no-build
within 60 'node1 is rejected when its seeds respond' logged node1 'its volume was lost or swapped'
compose logs --no-color node1 2>/dev/null | sed -nE 's/.*"code":"([A-Z_]+)".*"msg":"(.*)".*/  \1 \2/p' | tail -n 1
within 60 'every shard has a leader' judge "$p2" 's.shards.every(x => x.leader !== null)'
is 'the same cluster' "$cluster" "$(look "$p2" s.cluster_id)"
so 'the 500 keys without node1' holds "$p3"

say 'node1 loses its volume again while the others run'
quiet compose stop node1
quiet compose rm -f node1
quiet docker volume rm "${COMPOSE_PROJECT_NAME}_node1"
quiet compose up -d --no-build node1
within 60 'node1 is rejected' logged node1 'its volume was lost or swapped'
within 60 'node1 is restarted' restarts node1 2
so 'node1 has not bootstrapped a cluster' not logged node1 'bootstrapped a cluster'
load 6 "127.0.0.1:$p2,127.0.0.1:$p3"
is 'the same cluster' "$cluster" "$(look "$p3" s.cluster_id)"
for port in "$p2" "$p3"; do so "the 500 keys through $port" holds "$port"; done

say 'leave node1: it can then rejoin with an empty volume'
so 'leave completes' watched leave node1 --allow-under-replicated --node "127.0.0.1:$p2,127.0.0.1:$p3"
within 120 'node1 is a member again' alive "$p3" 3
within 120 'balanced' balanced "$p3"
within 60 'every shard has a leader and three voters' whole "$p3"
within 60 'node1 responds' roundhouse health --node "127.0.0.1:$p1"
is 'the same cluster' "$cluster" "$(look "$p1" s.cluster_id)"
roundhouse status --node "127.0.0.1:$p1"
for port in "$p1" "$p2" "$p3"; do so "the 500 keys through $port" holds "$port"; done

say 'docker-compose up node5 node6: more nodes without editing the file'
quiet compose up -d --no-build node5 node6
so 'rebalance --watch --nodes 5 returns' watched rebalance --watch --nodes 5 --node "127.0.0.1:$p1"
is 'the verdict, from inside node6' healthy "$(compose --profile all exec -T node6 roundhouse status | sed -n '1s/:.*//p')"
so 'the 500 keys with five nodes' holds "$p1"

# --- Nothing is left ------------------------------------------------------------------------------------------------

say 'docker-compose --profile all down -v'
quiet compose --profile all down -v
nothing_left() {
  local mine="label=com.docker.compose.project=$COMPOSE_PROJECT_NAME"
  is 'containers, volumes and networks left' '' \
    "$(docker ps -aq --filter "$mine")$(docker volume ls -q --filter "$mine")$(docker network ls -q --filter "$mine")"
}
nothing_left

# --- Starting over --------------------------------------------------------------------------------------------------

say "the README's steps, then down -v without the profile, and up"
quiet compose up -d --no-build
so 'health --wait returns' watched health --wait --nodes 3 --node "127.0.0.1:$p1"
load 7 "127.0.0.1:$p1"
cluster=$(look "$p1" s.cluster_id)
quiet compose --profile grow up -d --no-build
so 'rebalance --watch --nodes 4 returns' watched rebalance --watch --nodes 4 --node "127.0.0.1:$p1"
# Some releases of Compose exit with an error, because node4 still uses its volume and the network.
compose down -v >/dev/null 2>&1 || true
leftover=$(container node4)
quiet compose up -d --no-build
so 'health --wait returns' watched health --wait --nodes 3 --node "127.0.0.1:$p1"
so 'the cluster is new' [ "$cluster" != "$(look "$p1" s.cluster_id)" ]
is 'its keys' 0 "$(roundhouse run DBSIZE --node "127.0.0.1:$p2" | tr -dc 0-9)"
# Compose 1 also removes the services of other profiles.
if [ -n "$leftover" ]; then
  is 'node4 of the earlier cluster' running "$(inspect '{{.State.Status}}' node4)"
  within 60 'node1 reports it' logged node1 'a node of an earlier cluster is still running'
fi
load 8 "127.0.0.1:$p1"
so 'the 500 keys in the new cluster' holds "$p3"
is 'restarts' '0 0 0' "$(inspect '{{.RestartCount}}' node1 node2 node3)"
quiet compose --profile all down -v
nothing_left

# --- With TLS -------------------------------------------------------------------------------------------------------

# as NAME COMMAND…: runs the command with that client's certificate.
as() {
  local name=$1
  shift
  TLS_CA_PATH=$work/certs/ca.crt TLS_CERT_PATH=$work/certs/$name.crt TLS_KEY_PATH=$work/certs/$name.key "$@"
}
# refused STATUS 'text' COMMAND…: succeeds if the command exits with that status and prints the text.
refused() {
  local expected=$1 text=$2 status=0
  shift 2
  "$@" >"$work/output" 2>&1 || status=$?
  [ "$status" = "$expected" ] && grep -F -- "$text" "$work/output" >/dev/null || { cat "$work/output" >&2 && return 1; }
}

say 'certs.sh, docker-compose -f docker-compose.yml -f docker-compose.tls.yml up'
quiet ./certs.sh --dir "$work/certs"
quiet tls_compose up -d --no-build
for node in node1 node2 node3; do within 90 "$node is healthy" healthy "$node"; done
within 60 'three members' as admin alive "$p1" 3
within 90 'every shard has a leader and three voters' as admin whole "$p1"
is "root sets through $p1" OK "$(as root roundhouse set tls-key 'over TLS' --node "127.0.0.1:$p1")"
is "the user nobody gets through $p3" 'over TLS' "$(as nobody roundhouse get tls-key --node "127.0.0.1:$p3")"
is 'get by host name inside the network' 'over TLS' \
  "$(tls_compose exec -T node2 node dist/main.js get tls-key --node node3:8080 | tr -d '\r')"
so 'a client certificate has no admin rights' refused 1 NOPERM as root roundhouse status --node "127.0.0.1:$p1"
so 'a missing certificate is reported' refused 1 'NOAUTH Authentication required: the caller presented no certificate' \
  env TLS_CA_PATH="$work/certs/ca.crt" node "$work/dist/main.js" get tls-key --node "127.0.0.1:$p1"
so 'a missing TLS configuration is reported' refused 1 'the node uses TLS, but no certificates are configured' roundhouse get tls-key --node "127.0.0.1:$p1" --timeout 3s
is 'exit codes' '0 0 0' "$(quiet tls_compose stop node1 node2 node3 && inspect '{{.State.ExitCode}}' node1 node2 node3)"
quiet tls_compose down -v
nothing_left
say "compose: $passed checks passed in $SECONDS s"

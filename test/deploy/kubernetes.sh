#!/usr/bin/env bash
# A small real Kubernetes on this machine, to try the chart in: etcd, API server, controllers, scheduler, kube-proxy, CoreDNS and
# one kubelet with containerd, all in a network namespace of their own that leads nowhere else. Linux, as root.
#
#   apt-get install containerd iptables conntrack debootstrap jq
#   micromamba create -p /opt/k8s -c conda-forge kubernetes-server=1.34 kubernetes-node=1.34 etcd cni-plugins coredns
#   test/deploy/kubernetes.sh up              # programs of PATH, else of /opt/k8s/bin; K8S_BIN names another directory
#   test/deploy/kubernetes.sh image 0.15.0     # what `npm ci` has built here, as the image roundhouse:0.14.0
#   test/deploy/kubernetes.sh run kubectl get nodes
#   test/deploy/kubernetes.sh down            # ends what it started, and deletes its files
set -euo pipefail
cd "$(dirname "$0")/../.."
name=roundhouse-k8s
dir=/var/lib/$name
export PATH="$PATH:${K8S_BIN:-/opt/k8s/bin}" KUBECONFIG=$dir/kubeconfig
address=10.240.0.1
socket=$dir/containerd.sock
inside() { nsenter --net=/run/netns/$name "$@"; }
# start NAME COMMAND…: in the background, its output in a file; `down` ends it by its id.
start() {
  local program=$1
  shift
  setsid nsenter --net=/run/netns/$name "$@" >"$dir/$program.log" 2>&1 </dev/null &
  echo $! >>"$dir/pids"
}
# within SECONDS COMMAND…: repeats it until it succeeds.
within() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "not within its time: $*; see $dir/*.log" >&2 && exit 1; }
    sleep 0.5
  done
}

network() {
  ip netns add $name
  inside ip link set lo up
  inside ip link add node type veth peer name nowhere
  inside ip address add $address/24 dev node
  inside ip link set nowhere up
  inside ip link set node up
  # Addresses of services must have a way to go before kube-proxy turns them into those of pods.
  inside ip route add default dev node
  inside sysctl -qw net.ipv4.ip_forward=1
}

configure() {
  mkdir -p "$dir"/{cni,kubelet,volumes}
  printf 'test,admin,1,system:masters\n' >"$dir/tokens"
  openssl genrsa -out "$dir/accounts.key" 2048 2>/dev/null
  printf 'nameserver %s\n' $address >"$dir/resolv.conf"
  install -m 600 /dev/null "$KUBECONFIG"
  cat >"$KUBECONFIG" <<END
{apiVersion: v1, kind: Config, current-context: test,
 clusters: [{name: test, cluster: {server: 'https://$address:6443', insecure-skip-tls-verify: true}}],
 users: [{name: test, user: {token: test}}], contexts: [{name: test, context: {cluster: test, user: test}}]}
END
  cat >"$dir/cni/10-bridge.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/16"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >"$dir/containerd.toml" <<END
version = 2
root = "$dir/containerd"
state = "/run/$name"
[grpc]
address = "$socket"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:local"
# Not all machines let root lower it.
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$(dirname "$(dirname "$(command -v kubelet)")")/lib/cni"
conf_dir = "$dir/cni"
END
  cat >"$dir/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $address
containerRuntimeEndpoint: unix://$socket
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
enforceNodeAllocatable: []
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: $dir/resolv.conf
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
END
  cat >"$dir/Corefile" <<END
.:53 {
  bind $address
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG test
    ttl 5
  }
}
END
}

up() {
  [ ! -e "$dir/pids" ] || { echo "it runs already: $0 down" >&2 && exit 1; }
  configure
  network
  start etcd etcd --data-dir "$dir/etcd" --unsafe-no-fsync
  start apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=$address \
    --cert-dir="$dir/apiserver" --token-auth-file="$dir/tokens" --service-account-issuer=test \
    --service-account-signing-key-file="$dir/accounts.key" --service-account-key-file="$dir/accounts.key" \
    --service-cluster-ip-range=10.96.0.0/16 --kubelet-preferred-address-types=InternalIP \
    --authorization-mode=RBAC
  within 60 inside kubectl get --raw /readyz
  start controllers kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false \
    --service-account-private-key-file="$dir/accounts.key" --root-ca-file="$dir/apiserver/apiserver.crt"
  start scheduler kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false
  start containerd containerd --config "$dir/containerd.toml"
  start kubelet kubelet --config="$dir/kubelet.yaml" --kubeconfig="$KUBECONFIG" --root-dir="$dir/kubelet" \
    --hostname-override=machine --node-ip=$address
  start proxy kube-proxy --kubeconfig="$KUBECONFIG" --hostname-override=machine --cluster-cidr=10.244.0.0/16 \
    --conntrack-max-per-core=0
  start coredns coredns -conf "$dir/Corefile"
  within 60 inside kubectl wait --for=condition=Ready node/machine --timeout=1s
  inside kubectl label node machine topology.kubernetes.io/zone=cellar
  volumes
}

# Nobody makes volumes here by themselves: six directories.
volumes() {
  for number in 1 2 3 4 5 6; do
    mkdir -p "$dir/volumes/$number"
    cat <<END
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume-$number},
 spec: {capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce], local: {path: $dir/volumes/$number},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions:
   [{key: kubernetes.io/hostname, operator: In, values: [machine]}]}]}}}}
END
  done | inside kubectl apply -f -
}

# image TAG: what the Dockerfile makes, out of this machine's Node.js and Debian's packages. Needs no image registry.
image() {
  local work=$dir/image root
  mkdir -p "$work"
  if [ ! -e "$work/base.tar" ]; then
    root=$(mktemp -d)
    debootstrap --variant=minbase bookworm "$root" >"$work/log"
    install -D "$(readlink -f "$(command -v node)")" "$root/usr/local/bin/node"
    cp -a /usr/lib/*/libstdc++.so.6* "$root/usr/lib/$(uname -m)-linux-gnu/"
    tar -C "$root" -cf "$work/base.tar" .
    rm -rf "$root"
  fi
  if [ ! "$work/modules.tar" -nt package-lock.json ]; then
    root=$(mktemp -d)
    mkdir "$root/app"
    cp package.json package-lock.json "$root/app"
    npm ci --prefix "$root/app" --omit=dev --ignore-scripts --no-audit --no-fund >"$work/log" 2>&1
    tar -C "$root" -cf "$work/modules.tar" app
    rm -rf "$root"
  fi
  root=$(mktemp -d)
  mkdir -p "$root"/{app,data,usr/local/bin}
  cp -r dist "$root/app"
  ln -s /app/dist/main.js "$root/usr/local/bin/roundhouse"
  chown 1000:1000 "$root/data"
  tar -C "$root" -cf "$work/app.tar" .
  rm -rf "$root"
  pack pause:local '{"Entrypoint": ["/usr/bin/sleep", "infinity"]}' base.tar
  pack "roundhouse:$1" '{"User": "1000", "WorkingDir": "/app", "Cmd": ["serve"],
    "Entrypoint": ["node", "--max-semi-space-size=64", "/app/dist/main.js"],
    "Env": ["PATH=/usr/local/bin:/usr/bin:/bin", "NODE_ENV=production", "PORT=8080", "DATA_DIR=/data", "UV_THREADPOOL_SIZE=16"]}' \
    base.tar modules.tar app.tar
}

# pack NAME CONFIG LAYER…: an image, in the form of `docker save`.
pack() {
  local work=$dir/image name=$1 config=$2 layers
  shift 2
  layers=$(cd "$work" && sha256sum "$@" | jq -R 'split(" ")[0] | "sha256:" + .' | jq -s .)
  jq -n --argjson config "$config" --argjson layers "$layers" \
    '{architecture: "amd64", os: "linux", config: $config, rootfs: {type: "layers", diff_ids: $layers}}' >"$work/config.json"
  jq -n --arg name "docker.io/library/$name" '[{Config: "config.json", RepoTags: [$name], Layers: $ARGS.positional}]' \
    --args "$@" >"$work/manifest.json"
  tar -C "$work" -c manifest.json config.json "$@" | ctr --address "$socket" --namespace k8s.io images import -
}

down() {
  [ ! -e "$dir/pids" ] || {
    # Pods first, while there is somebody to end them.
    inside kubectl delete pods,statefulsets,deployments,jobs --all --all-namespaces --timeout=60s || true
    tac "$dir/pids" | while read -r pid; do kill "$pid" 2>/dev/null && tail --pid="$pid" -f /dev/null || true; done
  }
  grep -o " $dir/[^ ]*\| /run/$name/[^ ]*" /proc/mounts | tac | xargs -r umount -l || true
  ip netns delete $name 2>/dev/null || true
  rm -rf "$dir" "/run/$name"
}

case ${1:-} in
  up | down) "$1" ;;
  image) image "${2:?a tag}" ;;
  run) shift && inside "$@" ;;
  *) sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" && exit 2 ;;
esac

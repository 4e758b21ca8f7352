#!/usr/bin/env bash
# A one-machine Kubernetes to try the chart in. It runs in network, mount, process and cgroup namespaces of its own, has no route out,
# pulls no image, and changes no setting of this machine. It needs Linux with cgroup v1, and root.
#
#   apt-get install containerd runc nftables iproute2 openssl jq
#   micromamba create -p /opt/k8s -c conda-forge kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 etcd cni-plugins coredns
#   test/deploy/kubernetes.sh up                       # returns once pods can run
#   test/deploy/kubernetes.sh image dev                # loads the built checkout as localhost/roundhouse:dev
#   test/deploy/kubernetes.sh run kubectl get nodes    # runs helm, kubectl or a client inside, where the names of services resolve
#   test/deploy/kubernetes.sh down                     # ends all its processes, and deletes its files
#
# K8S_BIN names another directory than /opt/k8s/bin, and K8S_DIR another one for the state and the logs. Each pod of the chart requests
# half a core, so on a small machine add --set resources.requests.cpu=50m. Nothing here enforces a NetworkPolicy.
set -euo pipefail
self=$(readlink -f "$0") dir=${K8S_DIR:-/var/tmp/roundhouse-kubernetes} machine=10.244.0.1
export PATH=${K8S_BIN:-/opt/k8s/bin}:$PATH K8S_DIR=$dir
controllers='cpu cpuacct cpuset memory devices freezer blkio pids name=systemd'

die() { echo "kubernetes.sh: $*" >&2; exit 2; }
patiently() { local end=$((SECONDS + 150)); until "$@" >/dev/null 2>&1; do ((SECONDS < end)) || die "gave up on: $* (see $dir/log)"; sleep 0.5; done; }
# The first process of the namespaces. The argument of its parent shows that the ID has not been reused.
first() {
  local parent; parent=$(cat "$dir/parent" 2>/dev/null) && grep -qaF "$dir" "/proc/$parent/cmdline" 2>/dev/null &&
    pgrep -P "$parent"
}
run() {
  local pid; pid=$(first) || die 'it is not running'
  nsenter --target "$pid" --net --mount --pid --uts env -C "$PWD" KUBECONFIG="$dir/kubeconfig" KUBECACHEDIR="$dir/cache" \
    HELM_CACHE_HOME="$dir/cache" no_proxy='*' NO_PROXY='*' "$@"
}

settings() {
  local token plugins; token=$(openssl rand -hex 16)
  plugins=$(find "$(dirname "$(command -v kubelet)")/../lib/cni" /usr/lib/cni -name host-local -printf '%h\n' 2>/dev/null | sed -n 1p || true)
  [ -n "$plugins" ] || die 'the CNI plugins are missing'
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=kubernetes -keyout api.key -out api.crt \
    -addext "subjectAltName=IP:$machine,IP:10.96.0.1,DNS:kubernetes.default.svc" 2>/dev/null
  echo "$token,operator,operator,system:masters" >tokens
  export KUBECONFIG=$dir/kubeconfig
  { kubectl config set-cluster own --server "https://$machine:6443" --certificate-authority api.crt --embed-certs
    kubectl config set-credentials own --token "$token"
    kubectl config set-context own --cluster own --user own
    kubectl config use-context own; } >/dev/null
  printf 'nameserver %s\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' $machine >resolv.conf
  printf 'cluster.local {\n bind %s\n kubernetes {\n  kubeconfig %s own\n }\n cache 30\n}\n. {\n bind %s\n template ANY ANY {\n  rcode NXDOMAIN\n }\n}\n' \
    $machine "$KUBECONFIG" $machine >Corefile
  jq -n --arg gateway $machine '{cniVersion: "0.4.0", name: "own", plugins: [{type: "bridge", bridge: "cni0", hairpinMode: true, isGateway: true,
    ipam: {type: "host-local", subnet: "10.244.0.0/16", gateway: $gateway, routes: [{dst: "0.0.0.0/0"}]}}]}' >cni/own.conflist
  cat >containerd.toml <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true # for a root without CAP_SYS_RESOURCE
  disable_apparmor = true
  cni = { bin_dir = "$plugins", conf_dir = "$dir/cni" }
TOML
  jq -n --arg dns $machine --arg dir "$dir" --argjson files "$(ulimit -Hn)" '{apiVersion: "kubelet.config.k8s.io/v1beta1", kind: "KubeletConfiguration",
    clusterDNS: [$dns], clusterDomain: "cluster.local", resolvConf: "", volumePluginDir: "\($dir)/plugins", oomScoreAdj: 0, maxOpenFiles: $files,
    failSwapOn: false, failCgroupV1: false, makeIPTablesUtilChains: false, evictionHard: {"memory.available": "100Mi"}, imageGCHighThresholdPercent: 100,
    authentication: {webhook: {enabled: false}, anonymous: {enabled: true}}, authorization: {mode: "AlwaysAllow"}}' >kubelet.json
}

# The first process. When it ends, the kernel ends all others, and drops the mounts and the network.
inside() {
  cd "$dir"; hostname machine
  mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs /sys/fs/cgroup; mount -t tmpfs tmpfs /run
  for each in $controllers; do mkdir "/sys/fs/cgroup/${each#name=}"; mount -t cgroup -o "${each/name=/none,name=}" cgroup "/sys/fs/cgroup/${each#name=}"; done
  mount -t tmpfs tmpfs /var/lib; mount --bind log /var/log; mount --bind resolv.conf /etc/resolv.conf
  # A kubelet sets these for the whole machine, so it gets plain files in their place.
  for each in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    cat "/proc/sys/$each" >"kernel/${each##*/}"; mount --bind "kernel/${each##*/}" "/proc/sys/$each"
  done
  mount --make-rshared /
  ip link set lo up; ip link add cni0 address 02:00:00:00:00:01 type bridge; ip address add $machine/16 dev cni0; ip link set cni0 up
  ip route add 10.96.0.0/16 dev cni0
  sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
  export KUBECONFIG=$dir/kubeconfig HOME=$dir
  daemon() { "$@" >"log/$1.log" 2>&1 & }
  daemon etcd --data-dir /var/lib/etcd
  daemon containerd --config containerd.toml
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $machine --service-cluster-ip-range 10.96.0.0/16 \
    --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode RBAC \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file api.key --service-account-signing-key-file api.key \
    --kubelet-preferred-address-types InternalIP
  patiently kubectl get --raw /readyz
  daemon kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file api.crt \
    --service-account-private-key-file api.key --flex-volume-plugin-dir "$dir/plugins"
  daemon kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
  daemon kubelet --kubeconfig kubeconfig --config kubelet.json --node-ip $machine --node-labels topology.kubernetes.io/zone=zone-a
  daemon kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr 10.244.0.0/16 --conntrack-max-per-core 0 --oom-score-adj 0
  daemon coredns -conf Corefile
  while :; do sleep 3600 & wait $! || true; done
}

up() {
  [ ! -e "$dir" ] || die "$dir exists: run $0 down first"
  for each in containerd ctr runc etcd nft ip jq openssl kube-apiserver kube-proxy kubelet kubectl coredns; do command -v $each >/dev/null || die "$each is missing"; done
  [ -d /sys/fs/cgroup/memory ] || die 'it needs cgroup v1'
  mkdir -p "$dir"/{cni,kernel,log,volumes}; cd "$dir"; settings
  # Its cgroups are children of the caller's, so the caller's limits hold for the pods too.
  for each in $controllers; do
    group=/sys/fs/cgroup/${each#name=}$(awk -F: -v name="$each" '$2 == name { print $3 }' /proc/self/cgroup)/kubernetes-$$
    mkdir "$group"; echo "$group" >>cgroups
    if [ "$each" = cpuset ]; then for file in cpuset.cpus cpuset.mems; do cat "$group/../$file" >"$group/$file"; done; fi
  done
  (while read -r group; do echo $BASHPID >"$group/cgroup.procs"; done <cgroups; echo $BASHPID >parent
    exec setsid env -i PATH="$PATH" K8S_DIR="$dir" unshare --net --mount --pid --uts --ipc --cgroup --kill-child --mount-proc bash "$self" inside "$dir"
  ) >log/start.log 2>&1 </dev/null &
  patiently test -e log/kubelet.log
  mkdir pause; programs pause "$(command -v sleep)"; pack pause localhost/pause:1 '{"Entrypoint": ["/usr/bin/sleep", "infinity"], "User": "65535"}'
  # There is no provisioner. A volume serves one claim, and is not used again.
  mkdir volumes/{1..99}
  jq -n --arg dir "$dir" '{apiVersion: "v1", kind: "List", items: [range(1; 100) | {apiVersion: "v1", kind: "PersistentVolume", metadata: {name: "disk-\(.)"},
    spec: {accessModes: ["ReadWriteOnce"], capacity: {storage: "20Gi"}, local: {path: "\($dir)/volumes/\(.)"}, nodeAffinity: {required:
      {nodeSelectorTerms: [{matchExpressions: [{key: "kubernetes.io/os", operator: "In", values: ["linux"]}]}]}}}}]}' | run kubectl create -f - >/dev/null
  patiently run kubectl wait node/machine --for condition=Ready --timeout 2s
  patiently run kubectl get serviceaccount default
}

# programs ROOT PROGRAM…: copies programs of this machine, and their libraries.
programs() {
  local root=$1; shift
  mkdir -p "$root"/usr/{bin,lib}; for each in lib lib64; do ln -s usr/lib "$root/$each"; done; ln -s usr/bin "$root/bin"
  cp -L "$@" "$root/usr/bin"
  ldd "$@" | grep -o '[[:space:]]/[^ ]*' | while read -r library; do [ -e "$root/usr/lib/${library##*/}" ] || cp -L "$library" "$root/usr/lib"; done
}
# pack ROOT NAME CONFIG [TAR_ARGUMENT…]: loads the directory, and what the arguments add, as an image with one layer. Deletes the directory.
pack() {
  local out=$1.image; mkdir "$out"; tar -cf "$out/layer.tar" -C "$1" . "${@:4}"
  jq -n --argjson config "$3" --arg sum "$(openssl dgst -sha256 -r "$out/layer.tar" | cut -c1-64)" --arg arch "$(dpkg --print-architecture)" \
    '{os: "linux", architecture: $arch, $config, rootfs: {type: "layers", diff_ids: ["sha256:\($sum)"]}}' >"$out/config.json"
  jq -n --arg name "$2" '[{RepoTags: [$name], Config: "config.json", Layers: ["layer.tar"]}]' >"$out/manifest.json"
  tar -C "$out" -c config.json layer.tar manifest.json | run ctr --namespace k8s.io images import - >/dev/null
  rm -rf "$1" "$out"
}
# image TAG: the last stage of the Dockerfile, on a base that has only Node.js, a shell and a few tools.
image() {
  local checkout root paths=(); checkout=$(readlink -f "${self%/*}/../..") root=$(mktemp -d "$dir/image.XXXX"); chmod 755 "$root"
  programs "$root" "$(command -v node)" /usr/bin/{sh,env,cat,ls,id,touch,sleep}
  for each in librt.so.1 libutil.so.1 libresolv.so.2; do cp -L /usr/lib/*-linux-gnu/$each "$root/usr/lib"; done
  mkdir "$root"/{app,data,etc,tmp}; chown 1000:1000 "$root/data"; chmod 1777 "$root/tmp"
  printf 'root:x:0:0::/root:/bin/sh\nnode:x:1000:1000::/home/node:/bin/sh\n' >"$root/etc/passwd"; printf 'root:x:0:\nnode:x:1000:\n' >"$root/etc/group"
  echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
  for path in package.json dist $(jq -r '.packages | to_entries[] | select(.value.dev != true) | .key' "$checkout/package-lock.json"); do
    [ ! -e "$checkout/$path" ] || paths+=("$path")
  done
  ln -s /app/dist/main.js "$root/usr/bin/roundhouse"
  pack "$root" "localhost/roundhouse:$1" '{"User": "node", "WorkingDir": "/app", "Entrypoint": ["node", "--max-semi-space-size=64", "/app/dist/main.js"],
    "Cmd": ["serve"], "Env": ["PATH=/usr/bin", "NODE_ENV=production", "PORT=8080", "DATA_DIR=/data", "UV_THREADPOOL_SIZE=16"]}' \
    --hard-dereference --transform 's,^[^.],app/&,S' -C "$checkout" "${paths[@]}"
}

down() {
  [ -e "$dir/kubelet.json" ] || return 0
  local pid; if pid=$(first); then kill -9 "$pid"; patiently test ! -e "/proc/$pid"; fi
  if [ -e "$dir/cgroups" ]; then while read -r group; do [ ! -d "$group" ] || patiently find "$group" -depth -type d -delete; done <"$dir/cgroups"; fi
  rm -rf "$dir"
}

case ${1:-} in
  up | down | inside) "$1" ;;
  image) image "${2:?a tag}" ;;
  run) shift; run "$@" ;;
  *) sed -n '2,/^set/s/^# \?//p' "$self"; exit 2 ;;
esac

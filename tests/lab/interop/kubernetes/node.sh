#!/usr/bin/env bash
# Runs containerd, a kubelet and kube-proxy in namespaces of their own, in the folder of a cluster. See node.py.
#   node.sh NETWORK IMAGES CGROUP…       the node is NETWORK.0.2, and its pods are in NETWORK.1.0/24
set -euo pipefail
network=$1 images=$2

if (($$ != 1)); then
    for group in "${@:3}"; do echo $$ >"$group/cgroup.procs"; done
    exec 3</proc/self/ns/net
    exec setpriv --pdeathsig KILL unshare --net --mount --pid --uts --ipc --cgroup --kill-child --mount-proc "$0" "$@"
fi

hostname node
ip -batch - <<END
link set lo up
link add eth0 up type veth peer node$network netns /proc/self/fd/3
address add $network.0.2/24 dev eth0
route add default via $network.0.1
END
nsenter --net=/proc/self/fd/3 ip -batch - <<END
link set node$network up
address add $network.0.1/24 dev node$network
route add $network.1.0/24 via $network.0.2
END
exec 3<&-
echo 1 >/proc/sys/net/ipv4/ip_forward

# Mounted again, each hierarchy shows only the node's own cgroup.
hierarchies=$(findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS)
umount --recursive /sys/fs/cgroup
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
while read -r target type options; do
    mount --mkdir -t "$type" -o "$options" cgroup "$target"
done <<<"$hierarchies"

# The sysctls of the whole host are read-only here. Those that the kubelet sets are plain files.
mount -t tmpfs tmpfs /run
for folder in vm kernel fs; do mount -o bind,ro /proc/sys/$folder /proc/sys/$folder; done
for file in /proc/sys/{vm/{overcommit_memory,panic_on_oom},kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}}; do
    [[ -e $file ]] || continue
    cat "$file" >"/run/${file##*/}"
    mount --bind "/run/${file##*/}" "$file"
done
mkdir lib log cni
mount --bind lib /var/lib
mount --bind log /var/log
mount --make-rshared /

cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "$network.1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/tools:v1"
restrict_oom_score_adj = true  # root may lack CAP_SYS_RESOURCE
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
resolvConf: ""
volumePluginDir: /var/lib/volumeplugins
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
syncFrequency: 5s  # by default, a changed ConfigMap takes a minute
END

containerd --config containerd.toml &>containerd.log &
until [[ -S /run/containerd/containerd.sock ]]; do sleep 0.1; done
for archive in "$images"/*.tar; do ctr --namespace k8s.io images import "$archive"; done
ctr --namespace k8s.io images tag localhost/gslb:v1 localhost/gslb:v2
kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip "$network.0.2" &>kubelet.log &
# With 0, kube-proxy leaves the host's settings alone.
kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr "$network.1.0/24" --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 \
    &>kube-proxy.log &
wait

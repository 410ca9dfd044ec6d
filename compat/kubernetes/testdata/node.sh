# Runs the programs of a Kubernetes node with the address $IP, in a directory that contains a kubeconfig.
kube-proxy --kubeconfig kubeconfig --hostname-override node-1 --cluster-cidr 10.244.0.0/24 --oom-score-adj 0 \
	--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 >proxy.log 2>&1 &

# The TTL and the cache are those of kubeadm.
cat >Corefile <<EOF
.:53 {
	bind $IP
	kubernetes cluster.local {
		kubeconfig $PWD/kubeconfig x
		ttl 30
	}
	cache 30
}
EOF
coredns >coredns.log 2>&1 &

mkdir cni
cat >cni/10.conflist <<EOF
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
	{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}},
	{"type": "portmap", "capabilities": {"portMappings": true}}]}
EOF
cat >containerd.toml <<EOF
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/tools:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni"}
EOF
cat >kubelet.yaml <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [$IP]
clusterDomain: cluster.local
resolvConf: ""
oomScoreAdj: 0
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {memory.available: 1Mi}
volumePluginDir: /var/lib/flex
EOF

# The node lives in the child $CGROUP of the current cgroup, and sees that child as the root.
export CONTROLLERS="cpu cpuacct cpuset memory devices freezer blkio pids"
for c in $CONTROLLERS; do
	parent=/sys/fs/cgroup/$c$(awk -F: -v c="$c" '$2 == c {print $3}' /proc/self/cgroup)
	mkdir "$parent/$CGROUP"
	[ "$c" != cpuset ] || for f in cpus mems; do cat "$parent/cpuset.$f" >"$parent/$CGROUP/cpuset.$f"; done
	[ "$c" != cpu ] || echo 6144 >"$parent/$CGROUP/cpu.shares" # the weight of six processes
	echo $$ >"$parent/$CGROUP/cgroup.procs"
done
exec unshare --cgroup --mount --ipc --uts sh -euc '
	umount -R /sys/fs/cgroup
	mount -t tmpfs tmpfs /sys/fs/cgroup
	for c in $CONTROLLERS; do mkdir /sys/fs/cgroup/$c; mount -t cgroup -o $c cgroup /sys/fs/cgroup/$c; done
	mount --make-rshared /
	containerd -c containerd.toml >containerd.log 2>&1 &
	until [ -S /run/containerd/containerd.sock ]; do kill -0 $!; sleep 1; done
	for image in *.tar; do ctr -n k8s.io images import "$image"; done
	exec kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip "$IP" --hostname-override node-1'

# Prepares the test's own mount and network namespaces for a Kubernetes node with the address $IP. They get no route out.
for dir in /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
ip link add eth0 type bridge
ip addr add "$IP/24" dev eth0
ip link set eth0 up
ip route add 10.0.0.0/24 dev eth0 # the Services
echo 1 >/proc/sys/net/ipv4/ip_forward
iptables -t nat -L >/dev/null

# The kubelet would change these settings for the whole machine, so it gets private copies.
for s in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
	cat /proc/sys/$s >"/run/${s##*/}"
	mount --bind "/run/${s##*/}" /proc/sys/$s
done

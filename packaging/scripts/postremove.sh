#!/bin/sh
# Removing the package keeps the data. Purging it deletes the data too, except for the backups.
set -e

# remove_network undoes what "meshkv net run" did to this host. The binary is gone by now, and so may the cluster be.
remove_network() {
	rm -f /etc/cni/net.d/10-meshkv.conflist /etc/cni/net.d/90-meshkv-*.conflist
	for device in meshkv-vx meshkv-wg; do
		[ ! -e /sys/class/net/$device ] || ip link delete $device || echo "meshkv: the device $device remains until the next reboot"
	done
	for table in filter nat mangle raw; do
		for parent in $(iptables -w -t $table -S | sed -n 's/^-N MESHKV-//p'); do
			iptables -w -t $table -D "$parent" -j "MESHKV-$parent" || true # a firewall may have flushed the parent
			{ iptables -w -t $table -F "MESHKV-$parent" && iptables -w -t $table -X "MESHKV-$parent"; } ||
				echo "meshkv: the chain MESHKV-$parent remains until the next reboot"
		done
	done
	iptables -w -S FORWARD | sed -n 's/^-A \(FORWARD .* meshkv0 .*-j ACCEPT\)$/-D \1/p' | grep ' -[sd] ' | xargs -r -L1 iptables -w || true
	for table in filter mangle; do
		iptables -w -t $table -S | sed -n '/meshkv_+ \|meshkv0 .*0x80$/s/^-A/-D/p' | xargs -r -L1 iptables -w -t $table || true
	done
	for priority in 72 71 73 74 75; do
		while ip rule delete priority $priority protocol kernel 2>/dev/null; do :; done
	done
	ip -4 route flush table all metric 7950 || echo "meshkv: some routes remain until the next reboot"
	nft delete table ip meshkv 2>/dev/null || true # only hosts with an engine and nft have it
	echo "meshkv: this host had not left the container network. To free its subnet, run 'meshkv force-leave NODE' on another host."
	echo "meshkv: if it runs Docker or podman, also run 'docker network rm meshkv' or 'podman network rm meshkv', and remove the named networks."
}

if [ "$1" = purge ]; then
	if [ -e /var/lib/meshkv-net/state.json ]; then
		remove_network
	fi
	# The user stays. It may own files elsewhere, such as another data directory, which would pass to the next user with its ID.
	for dir in /var/lib/meshkv /var/lib/meshkv-net; do
		if mountpoint -q $dir; then
			find $dir/ -mindepth 1 -delete
		else
			rm -rf $dir
		fi
	done
	rm -f /etc/meshkv.toml /etc/systemd/system/meshkv.service.d/data-dir.conf /etc/systemd/system/meshkv.service.d/data-disk
	rm -rf /etc/systemd/system/meshkv-enrolled.target.wants # "systemctl disable" skips a masked unit
	rmdir /etc/systemd/system/meshkv.service.d 2>/dev/null || true # unless the administrator has files there
	if [ -d /var/lib/meshkv-backup ]; then
		chown -R root:root /var/lib/meshkv-backup
		echo "meshkv: the backups in /var/lib/meshkv-backup are kept, and now belong to root"
	fi
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi

#!/bin/sh
# Stop the service only on removal. For an upgrade, dpkg passes "upgrade" and rpm passes 1.
set -e
case "$1" in
remove | 0)
	if [ -d /run/systemd/system ]; then
		systemctl stop 'meshkv-files@*.service' meshkv-net-guard.service || true
		systemctl disable meshkv-files@.service || true
		systemctl disable --now meshkv-backup.timer meshkv-net.service meshkv.service || true
	fi
	;;
esac
# rpm is about to delete the configuration file, which it does not know to be one.
if [ "$1" = 0 ] && [ -e /etc/meshkv.toml ]; then
	cp -p /etc/meshkv.toml /etc/meshkv.toml.rpmsave
fi

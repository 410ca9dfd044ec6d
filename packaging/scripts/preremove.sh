#!/bin/sh
# Stop the service only on removal. For an upgrade, dpkg passes "upgrade" and rpm passes 1.
set -e
case "$1" in
remove | 0)
	if [ -d /run/systemd/system ]; then
		systemctl disable --now meshkv-backup.timer meshkv-net.service meshkv.service || true
	fi
	;;
esac

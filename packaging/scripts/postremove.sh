#!/bin/sh
# Removing the package keeps the data. Purging it deletes the data too.
set -e
if [ "$1" = purge ]; then
	rm -rf /var/lib/meshkv /var/lib/meshkv-net
	if getent passwd meshkv >/dev/null; then
		userdel meshkv || true
	fi
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi

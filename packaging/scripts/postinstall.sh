#!/bin/sh
# The service's user owns the data directory, so that the service can take over a node that root has initialized.
set -e
if ! getent passwd meshkv >/dev/null; then
	useradd --system --user-group --home-dir /var/lib/meshkv --no-create-home --shell /usr/sbin/nologin meshkv
fi
if [ ! -d /var/lib/meshkv ]; then
	install -d -m 0710 -o meshkv -g meshkv /var/lib/meshkv
fi
# The configuration may contain a join token, so only root and the service may read it. Earlier packages used mode 0644, which is
# tightened only if the file contains a token. Custom permissions are kept.
config=/etc/meshkv.toml
if [ ! -e $config ] && [ -e /usr/share/meshkv/meshkv.toml ]; then
	install -m 0640 /usr/share/meshkv/meshkv.toml $config
	sync $config # a power loss would leave it empty
fi
case $(stat -c '%U:%G %a' $config 2>/dev/null) in
'root:root 640') chgrp meshkv $config ;;
'root:root 644')
	if grep -q 'mkv[a-z]_' $config; then
		chgrp meshkv $config
		chmod 0640 $config
		echo "meshkv: $config contains a token and was readable by all users; it now has mode 0640 and group meshkv"
	fi
	;;
esac
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# Wait for the restart of a running agent, so that a following "meshkv wait" asks the new one. An agent that is still starting
	# may wait indefinitely to be enrolled. In neither case does the agent's trouble fail the installation.
	if ! systemctl is-active --quiet meshkv.service; then
		systemctl try-restart --no-block meshkv.service
	elif ! timeout 60 systemctl try-restart meshkv.service; then
		echo "meshkv: the agent has not started again; 'systemctl status meshkv' shows why" >&2
	fi
	systemctl try-restart --no-block meshkv-net.service
fi

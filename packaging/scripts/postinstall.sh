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
		echo "meshkv: $config contains a join token and was readable by all users; it now has mode 0640 and group meshkv"
	fi
	;;
esac

# net_started_agent reports whether this is an upgrade from 0.3.0 or earlier, whose meshkv-net.service also started the agent. dpkg
# passes the old version. Under rpm, systemd has not yet reloaded the old unit.
net_started_agent() {
	if [ "$1" = configure ]; then
		dpkg --compare-versions "$2" lt-nl '0.4.0~'
	else
		systemctl show --property Wants meshkv-net.service | grep -qFw meshkv.service
	fi
}

if [ -d /run/systemd/system ]; then
	# Keep starting such an agent at boot. One that is stopped may be a retired server.
	if systemctl is-enabled --quiet meshkv-net.service && [ "$(systemctl is-enabled meshkv.service)" = disabled ]; then
		if net_started_agent "$@" && systemctl is-active --quiet meshkv.service && systemctl enable meshkv.service; then
			echo "meshkv: enabled meshkv.service, which meshkv-net no longer starts. If this node is retired, run 'systemctl disable --now meshkv'" >&2
		else
			echo "meshkv: the agent is disabled, and meshkv-net does not start it. Unless this node is retired, run 'systemctl enable --now meshkv'" >&2
		fi
	fi
	systemctl daemon-reload
	# Wait for the restart of a running agent, so that a following "meshkv wait" asks the new one. An agent that is still starting
	# may wait indefinitely to be enrolled. In neither case does the agent's trouble fail the installation.
	if ! systemctl is-active --quiet meshkv.service; then
		systemctl try-restart --no-block meshkv.service
	elif ! timeout 60 systemctl try-restart meshkv.service; then
		echo "meshkv: the agent has not started again; 'systemctl status meshkv' shows why" >&2
	fi
	systemctl try-restart --no-block meshkv-net.service 'meshkv-files@*.service'
fi

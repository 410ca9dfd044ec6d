package agent

import (
	"context"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/meshkv/meshkv/node"
)

// notifySystemd sends a state to the service manager, if one started this process.
// Errors are ignored: the manager then behaves as if the message had not been sent.
func notifySystemd(state string) { _, _ = daemon.SdNotify(false, state) }

// runWatchdog notifies systemd that the node is ready. If the watchdog is enabled, it
// then sends keep-alives until ctx is done, as long as the node responds, so that
// systemd restarts a hung node.
func runWatchdog(ctx context.Context, n *node.Node) {
	notifySystemd(daemon.SdNotifyReady)
	timeout, err := daemon.SdWatchdogEnabled(false)
	if err != nil || timeout <= 0 {
		return
	}
	beat := time.NewTicker(timeout / 3)
	defer beat.Stop()
	for {
		if _, err := n.Status(ctx); err == nil {
			notifySystemd(daemon.SdNotifyWatchdog)
		}
		select {
		case <-beat.C:
		case <-ctx.Done():
			return
		}
	}
}

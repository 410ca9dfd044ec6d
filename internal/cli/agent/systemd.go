package agent

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node"
)

// notifySystemd sends a state to the service manager, if one started this process.
// Errors are ignored: the manager then behaves as if the message had not been sent.
func notifySystemd(state string) { _, _ = daemon.SdNotify(false, state) }

// statusInterval is how often reportReadiness checks the node.
const statusInterval = 2 * pulse.Beat

// reportReadiness keeps the unit's status text up to date until ctx is done. The function
// notReady returns the reasons why the node is not ready.
func reportReadiness(ctx context.Context, notReady func() []string) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	for shown := ""; ; {
		text := "ready"
		if reasons := notReady(); len(reasons) > 0 {
			text = "not ready: " + strings.Join(reasons[:min(len(reasons), 3)], "; ")
		}
		if text != shown {
			notifyStatus(text)
			shown = text
		}
		if wait.Sleep(ctx, pulse.Until(time.Now(), statusInterval)) != nil {
			return
		}
	}
}

// runWatchdog notifies systemd that the node has started. It does not wait until the node is
// ready, because the unit's start must not depend on other hosts. If the watchdog is enabled,
// it then sends keep-alives until ctx is done, as long as the node responds, so that systemd
// restarts a hung node.
func runWatchdog(ctx context.Context, n *node.Node) {
	notifySystemd(daemon.SdNotifyReady)
	timeout, err := daemon.SdWatchdogEnabled(false)
	if err != nil || timeout <= 0 {
		return
	}
	beat := time.NewTicker(timeout / 3)
	defer beat.Stop()
	for {
		// Warnings blocks if the mesh or a replica hangs. Unlike Status, it does not query the
		// servers, which would have to answer every node of the cluster.
		n.Warnings()
		notifySystemd(daemon.SdNotifyWatchdog)
		select {
		case <-beat.C:
		case <-ctx.Done():
			return
		}
	}
}

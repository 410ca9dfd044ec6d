package containernet

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// refusalInterval is how often the daemon checks whether the cluster has refused its agent.
const refusalInterval = 500 * time.Millisecond

const (
	cloneAction   = "join the cluster under a new name with an empty data directory, run 'meshkv net leave', and start 'meshkv net run' again"
	refusedAction = "the tunnel starts again once the cluster admits the agent. If this machine is a clone, " + cloneAction
)

// errRefused stops the tasks of a daemon whose agent the cluster has refused.
var errRefused = errors.New("the cluster has refused the agent")

// runWhileAdmitted calls run, except while the cluster refuses the agent. The machine may then be
// a clone, whose tunnel has the key of the original, and would take its traffic.
func (d *daemon) runWhileAdmitted(ctx context.Context) error {
	name := d.self().Name
	for {
		if reason := d.Refusal(name); reason != "" {
			d.Logger.Error("the tunnel is stopped, because the cluster has refused the agent", "reason", reason, "action", refusedAction)
			if err := d.Kernel.RemoveTunnel(); err != nil {
				return err
			}
			d.useWireGuard.Store(false)
		}
		for d.Refusal(name) != "" {
			if leaving(d.Dir) {
				return errLeaving
			} else if err := wait.Sleep(ctx, refusalInterval); err != nil {
				return err
			}
		}
		if err := d.run(ctx); !errors.Is(err, errRefused) {
			return err
		}
		// No task is running. The maps are closed, and the next roster has no verifier until followTrust sets it.
		d.hosts, d.trustVersion, d.links, d.paths, d.measured = nil, "", nil, nil, nil
		d.named.Store(nil)
	}
}

// watchRefusal returns errRefused once the cluster has refused the agent, errLeaving once Leave has
// started, or nil when ctx is done.
func (d *daemon) watchRefusal(ctx context.Context) error {
	for name := d.self().Name; d.Refusal(name) == ""; {
		if wait.Sleep(ctx, refusalInterval) != nil {
			return nil
		} else if leaving(d.Dir) {
			return errLeaving
		}
	}
	return errRefused
}

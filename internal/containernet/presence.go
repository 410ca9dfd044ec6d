package containernet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A host's record and tunnel outlive its daemon. The daemon therefore holds a key, which
// shows the other hosts that it is running.
const (
	// presencePrefix precedes the name of a host in that key, in HostsKeyspace.
	presencePrefix = "network/running/"
	// presenceGrace is how long the key may be missing after a restart of the daemon or of its agent.
	presenceGrace = 4 * time.Second
)

// holdPresence holds the daemon's key until ctx is done.
func (d *daemon) holdPresence(ctx context.Context) {
	entry := client.HoldEntry{Keyspace: HostsKeyspace, Key: presencePrefix + d.self().Name}
	for ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		hold, err := d.Hold(limited, entry)
		if errors.Is(err, client.ErrBadRequest) {
			// An agent without a replica cannot hold the key. With a permanent key, the daemon is never reported as stopped.
			if _, err = d.ks.Put(limited, entry.Key, nil, nil); err == nil {
				cancel()
				return
			}
		}
		cancel()
		if err == nil {
			select {
			case <-hold.Done():
				err = hold.Err()
			case <-d.writeRejected:
			case <-ctx.Done():
			}
			_ = hold.Close() // otherwise the agent removes the key when the connection closes
		}
		d.Logger.Debug("the key that shows this daemon as running is not held", "err", err) // announce reports the usual causes
		if errors.Is(err, client.ErrDenied) {
			return
		}
		_ = wait.Sleep(ctx, repairInterval) // the loop checks ctx
	}
}

// checkPresence reports the hosts whose agent is alive, but whose daemon does not hold its key.
func (r *Report) checkPresence(ctx context.Context, o ExamineOptions) error {
	var absent []string
	for _, h := range r.Hosts {
		knownStopped := o.Local != nil && o.Local.Host.Name == h.Name && !o.Running // probe reports that
		if h.Agent == client.MemberAlive && h.Level >= protocol.NetSurveys && !h.Removed && !knownStopped {
			absent = append(absent, h.Name)
		}
	}
	ks, err := o.Cluster.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return err
	}
	for start := time.Now(); len(absent) > 0 && time.Since(start) < presenceGrace; {
		present := map[string]bool{}
		for e, err := range ks.List(ctx, presencePrefix, nil) {
			if errors.Is(err, client.ErrDenied) {
				r.Notes = append(r.Notes, "whether 'meshkv net run' is running on the hosts was not checked, which needs read permission on "+HostsKeyspace+"/"+presencePrefix)
				return nil
			} else if err != nil {
				return fmt.Errorf("list the running daemons: %w", err)
			}
			present[strings.TrimPrefix(e.Key, presencePrefix)] = true
		}
		absent = slices.DeleteFunc(absent, func(name string) bool { return present[name] })
		if len(absent) > 0 && wait.Sleep(ctx, awaitInterval) != nil {
			break
		}
	}
	for _, name := range absent {
		r.Problems = append(r.Problems, hostProblem(problem.NetDaemon, name,
			"'meshkv net run' on "+name+" is stopped, or its agent rejects its writes, so the names and routes of that host may be outdated",
			"run 'systemctl start meshkv-net' on "+name+"; if it is running, read 'journalctl -u meshkv-net' there, and check the free disk space"))
	}
	return nil
}

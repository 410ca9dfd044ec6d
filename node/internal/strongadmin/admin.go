package strongadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/readreplica"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Config holds the dependencies of an Admin.
type Config struct {
	Name      string // name of this node
	Strong    *strongspace.Manager
	Mirrors   *readreplica.Mirrors
	Health    *HealthMonitor
	Published *keyspace.Keyspace // a system keyspace; its link statistics include each peer's clock offset
	Directory *peers.Directory
	Peers     *forward.Forwarder
	Draining  func() bool      // reports whether the node is shutting down or leaving
	Stopped   <-chan struct{}  // closed when the node starts to shut down
	Now       func() time.Time // the node's wall clock
	Logger    *slog.Logger
	// Prepare completes a keyspace that this server has created. It may be called again later, or concurrently.
	Prepare func(ctx context.Context, name string) error
}

// An Admin executes or forwards administrative operations for one node.
type Admin struct {
	cfg           Config
	announcements announcements
}

// New returns an Admin.
func New(cfg Config) *Admin { return &Admin{cfg: cfg} }

// clientErrors maps the errors of a host to the errors of the API. The first match applies.
var clientErrors = []struct{ from, to error }{
	{group.ErrUnknownOutcome, client.ErrUnknownOutcome},
	{calls.ErrLost, client.ErrUnknownOutcome},
	{host.ErrInvalid, client.ErrBadRequest},
	{host.ErrConflict, client.ErrConflict},
	{host.ErrBusy, client.ErrConflict},
	{host.ErrNotFound, client.ErrNotFound},
	{host.ErrNoServer, client.ErrUnavailable},
	{host.ErrNoQuorum, client.ErrNoQuorum},
	{host.ErrNotReady, client.ErrNoQuorum},
}

func toClientError(err error) error {
	for _, e := range clientErrors {
		if errors.Is(err, e.from) {
			return fmt.Errorf("%w: %s%.0w", e.to, oldmessage.Detail(err, e.to.Error()), err) // matches both, and names the class once
		}
	}
	return err
}

// waitError wraps an error that occurred while waiting for an accepted change to
// finish. The result tells the caller that the change continues in the background.
func waitError(err error) error {
	if err != nil {
		return fmt.Errorf("%w: the change was accepted and is still in progress: %w", client.ErrTimeout, err)
	}
	return nil
}

// run executes an operation on a server. If this node is a server, it calls the
// function local. Otherwise it calls the function remote with a connection to each live
// server in turn, until one of the servers receives the request.
func (a *Admin) run(ctx context.Context, local func(*host.Host) error, remote func(context.Context, *client.Client) error) error {
	return a.runOnKeyspace(ctx, "", local, remote)
}

// runOnKeyspace is like run, but fails if name is an eventual keyspace. Both are small enough
// to be inlined, so that a build without the Raft server drops the callers' local functions.
func (a *Admin) runOnKeyspace(ctx context.Context, name string, local func(*host.Host) error, remote func(context.Context, *client.Client) error) error {
	if !features.Server {
		local = nil
	}
	return a.dispatch(ctx, name, local, remote)
}

func (a *Admin) dispatch(ctx context.Context, name string, local func(*host.Host) error, remote func(context.Context, *client.Client) error) error {
	if name != "" && a.cfg.Strong.IsEventual(name) {
		return fmt.Errorf("%w: %s is eventual and has no voters: every replica accepts writes. This operation applies only to strong keyspaces", client.ErrNeedsStrong, name)
	}
	if a.cfg.Draining() {
		return client.ErrDraining
	}
	if reason := a.cfg.Strong.FencedReason(); reason != "" {
		return fmt.Errorf("%w: %s", client.ErrUnavailable, reason)
	}
	if h := a.cfg.Strong.Host(); h != nil {
		return toClientError(local(h))
	}
	var err error
	for _, server := range a.cfg.Directory.View().Servers() {
		if ctx.Err() != nil {
			break
		}
		if err = a.cfg.Peers.Client(ctx, server, remote); !forward.Unreached(err) {
			return err
		}
	}
	if err != nil {
		return err
	}
	why, _ := a.cfg.Health.whyNoServer()
	return fmt.Errorf("%w: this operation needs a server, but %s", client.ErrUnavailable, cmp.Or(why, "no server is known here: start a node with --server and --bootstrap-servers"))
}

// Create creates a strong keyspace, and waits until the live nodes know of it.
func (a *Admin) Create(ctx context.Context, spec client.KeyspaceSpec) error {
	if err := system.CheckUserName(spec.Name); err != nil {
		return err
	}
	if a.cfg.Strong.IsEventual(spec.Name) {
		return fmt.Errorf("%w: there is an eventual keyspace %s: choose another name, or export its keys and then remove it, which deletes them on all nodes", client.ErrConflict, spec.Name)
	}
	err := a.run(ctx, func(h *host.Host) error {
		e, err := h.Create(ctx, hostSpec(spec))
		if err == nil {
			a.cfg.Strong.Publish(e) // publish now, because announce below needs the entry and the placement leader may be slower
		}
		return err
	}, func(ctx context.Context, c *client.Client) error { return c.CreateKeyspace(ctx, spec) })
	switch {
	case err != nil:
		return err
	case a.cfg.Strong.Host() == nil: // the server has waited for the other nodes
		return a.cfg.Strong.AwaitCreated(ctx, spec.Name)
	}
	return a.announce(ctx, spec.Name, true)
}

func hostSpec(spec client.KeyspaceSpec) host.Spec {
	return host.Spec{Name: spec.Name, Voters: spec.Voters, Quota: spec.Quota, OwnLog: spec.OwnLog}
}

// announce waits until this node, and then all live nodes, know of a new strong keyspace. In
// between, a server calls Config.Prepare if prepare is true.
func (a *Admin) announce(ctx context.Context, name string, prepare bool) error {
	if err := a.cfg.Strong.AwaitCreated(ctx, name); err != nil {
		return err
	}
	var err error
	if prepare && a.cfg.Strong.IsServer() {
		err = a.cfg.Prepare(ctx, name)
	}
	e, _ := a.cfg.Strong.Entry(name)
	a.announcements.share(ctx, e.Keyspace, func() { a.cfg.Strong.Spread(ctx, name) })
	return err
}

// removedRefreshTimeout limits Refresh for a removed keyspace, which can be erased without a quorum.
const removedRefreshTimeout = 5 * time.Second

// Refresh brings a server's placement entry of a strong keyspace up to date. Without a quorum, it fails
// unless the keyspace is known as removed. It does nothing on other nodes, and for other names.
func (a *Admin) Refresh(ctx context.Context, name string) error {
	cached, known := a.cfg.Strong.Entry(name)
	if !known || a.cfg.Strong.Host() == nil || a.cfg.Strong.IsEventual(name) {
		return nil
	}
	reading := ctx
	if cached.Keyspace.Removed {
		timeout := removedRefreshTimeout
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline)/2)
		}
		var cancel context.CancelFunc
		reading, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	err := a.run(ctx, func(h *host.Host) error {
		e, err := host.ReadEntry(reading, h, name)
		if err == nil {
			a.cfg.Strong.Learn(e)
		}
		return err
	}, nil)
	switch {
	case a.cfg.Strong.IsEventual(name): // the caller did not mean that keyspace
		return fmt.Errorf("%w: the strong keyspace %s has already been removed, and an eventual one has its name", client.ErrNotFound, name)
	case !a.cfg.Strong.Exists(name):
		return ctx.Err()
	}
	return err
}

// Remove permanently removes the strong keyspace with a name and generation. If this node is not
// a server, the server that receives the request chooses the generation.
func (a *Admin) Remove(ctx context.Context, name string, gen uint64) error {
	return a.run(ctx, func(h *host.Host) error {
		e, err := host.RemoveGeneration(ctx, h, name, gen)
		if err == nil {
			a.cfg.Strong.Learn(e)
		}
		return err
	}, func(ctx context.Context, c *client.Client) error { return c.RemoveKeyspace(ctx, name) })
}

// Info describes the Raft group of a strong keyspace.
func (a *Admin) Info(ctx context.Context, name string) (info client.StrongInfo, err error) {
	err = a.runOnKeyspace(ctx, name, func(h *host.Host) error {
		d, err := h.Describe(ctx, name)
		if err == nil {
			info = a.toInfo(d)
		}
		return err
	}, func(ctx context.Context, c *client.Client) (err error) {
		info, err = c.StrongInfo(ctx, name)
		return err
	})
	return info, err
}

func (a *Admin) toInfo(d host.Description) client.StrongInfo {
	k := &d.Entry.Keyspace
	info := client.StrongInfo{
		Name: k.Name, Group: k.Group(), Epoch: k.Epoch, Leader: d.Leader, Term: d.Term, Applied: d.Applied, Commit: d.Commit,
		Revision: d.Revision, Compacted: d.Compacted, Keys: d.Keys, Bytes: d.Bytes, Quota: d.Quota, Beside: d.Beside, WantedVoters: k.Voters,
	}
	for _, m := range k.Members {
		role := "voter"
		if m.Learner {
			role = "learner"
		}
		alive := a.cfg.Directory.View().Member(m.Server).Alive()
		info.Voters = append(info.Voters, client.StrongVoter{Server: m.Server, Replica: m.ID, Role: role, Alive: alive})
	}
	coldsort.SortFunc(info.Voters, func(x, y client.StrongVoter) int { return strings.Compare(x.Server, y.Server) })
	return info
}

// AddVoter makes a server a voter of a keyspace, and waits until the change is complete.
func (a *Admin) AddVoter(ctx context.Context, name, server string) error {
	return a.runOnKeyspace(ctx, name, func(h *host.Host) error {
		if _, err := h.AddVoter(ctx, name, server); err != nil {
			return err
		}
		return waitError(h.AwaitVoter(ctx, name, server, true))
	}, func(ctx context.Context, c *client.Client) error { return c.AddVoter(ctx, name, server) })
}

// RemoveVoter removes a server from the voters of a keyspace, and waits until the change is complete.
func (a *Admin) RemoveVoter(ctx context.Context, name, server string) error {
	return a.runOnKeyspace(ctx, name, func(h *host.Host) error {
		if _, err := h.RemoveVoter(ctx, name, server); err != nil {
			return err
		}
		return waitError(h.AwaitVoter(ctx, name, server, false))
	}, func(ctx context.Context, c *client.Client) error { return c.RemoveVoter(ctx, name, server) })
}

// SetVoters sets the number of voters of a keyspace, and waits until the change is complete.
func (a *Admin) SetVoters(ctx context.Context, name string, voters int) error {
	return a.runOnKeyspace(ctx, name, func(h *host.Host) error {
		e, err := h.SetVoters(ctx, name, voters)
		if err != nil {
			return err
		}
		return waitError(h.AwaitVoterCount(ctx, e.Keyspace.Name, voters))
	}, func(ctx context.Context, c *client.Client) error { return c.SetVoters(ctx, name, voters) })
}

// CompareReplicas compares the contents of the Raft replicas and the mirrors of a keyspace.
func (a *Admin) CompareReplicas(ctx context.Context, name string) (result client.ReplicaComparison, err error) {
	err = a.runOnKeyspace(ctx, name, func(h *host.Host) error {
		c, err := h.Compare(ctx, name)
		if err != nil {
			return err
		}
		result = client.ReplicaComparison{Name: c.Keyspace, At: c.At, Equal: len(c.Differing()) == 0}
		for _, r := range c.Replicas {
			result.Replicas = append(result.Replicas, client.ReplicaDigest{Server: r.Server, Replica: r.Replica, Digest: r.Digest, Revision: r.Revision, Differs: r.Differs, Why: r.Why})
		}
		a.cfg.Mirrors.Compare(ctx, a.cfg.Peers, &result)
		return nil
	}, func(ctx context.Context, c *client.Client) (err error) {
		result, err = c.CompareReplicas(ctx, name)
		return err
	})
	return result, err
}

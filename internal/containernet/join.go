package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// maxRaces bounds how often other hosts may allocate the chosen subnet first.
	maxRaces = 4096
	// agentTimeout is how long a host that has a subnet waits for its agent before it starts without it.
	agentTimeout = 2 * time.Second
)

// join returns the host's state. It allocates a subnet unless one is stored on disk.
func join(ctx context.Context, o Options) (State, error) {
	if leaving(o.Dir) {
		return State{}, fmt.Errorf("%w: 'meshkv net leave' has not finished on this host; run it again", client.ErrConflict)
	}
	s, err := LoadState(o.Dir)
	isNew := errors.Is(err, ErrNotJoined)
	switch {
	case err != nil && !isNew:
		return s, err
	case s.Evicted != "":
		return s, &evictedError{s.Evicted}
	case !isNew && s.Runtime.Kind != o.Runtime.Spec().Kind && s.Runtime.Path != o.Runtime.Spec().Path: // 0.3.0 took podman-docker for Docker
		return s, fmt.Errorf("%w: this host joined the network with %s; to switch to %s, run 'meshkv net leave' first", client.ErrConflict, s.Runtime.Kind, o.Runtime.Spec().Kind)
	}
	// A host that has a subnet restores its network even if the agent does not start.
	limited := ctx
	if !isNew {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, agentTimeout)
		defer cancel()
	}
	node, err := awaitAgent(limited, o, s.Host.Name)
	if err != nil && (isNew || limited.Err() == nil) {
		return s, err
	}
	if o.AnySource != nil {
		s.Host.AnySource = *o.AnySource
	} else if !isNew && !s.Host.Local.IsValid() { // version 0.3 accepted any source, so NAT may be rewriting those of the peers
		s.Host.AnySource = true
	}
	s.Runtime, s.Host.Policy.AllowedRoutes = o.Runtime.Spec(), o.AllowedRoutes
	s.Host.Name, s.Host.Runtime = cmp.Or(s.Host.Name, node.Name), s.Runtime.Kind
	if s.Host.bindsPort53 = o.Bridge.AllowsOnlyPort53(ctx); s.Host.bindsPort53 {
		o.Logger.Info("serving DNS on port 53, because the firewall allows only that port; no container can publish it", "preferred_port", DNSPort)
	}
	if err := chooseUnderlay(o, node.Addr, &s.Host); err != nil {
		return s, err
	}
	tunnel := s.Host.tunnel()
	if isNew {
		if _, err := containersOf(ctx, o.Runtime, s.Host); err != nil { // fail before allocating
			return s, err
		}
		blocks := blockSurvey{Options: o, name: s.Host.Name}
		if err := retry(ctx, o, "waiting to allocate a subnet", func(ctx context.Context) (err error) {
			tunnel, err = allocate(ctx, o.Cluster, o.Kernel.CheckRange, &blocks, &s.Host)
			return err
		}); err != nil {
			return s, err
		}
		s.Host.restrict(blocks.definitions)
		s.Host.BlockHistory.UsedBy = blocks.usersOf(s.Host)
	}
	tunnel, _ = o.acceptable(tunnel, s.Host) // confirm reports the refusal
	if err := useTunnel(o, tunnel, &s.Host); err != nil {
		return s, err
	}
	if err = s.save(o.Dir); !isNew && oserr.DiskFull(err) { // the next start derives the same changes
		o.Logger.Warn("starting without updating the state directory", "err", err)
		return s, nil
	}
	return s, err
}

// acceptable returns the tunnel that h uses if the network's is t, and an error if it refuses t.
func (o Options) acceptable(t Tunnel, h Host) (_ Tunnel, refused error) {
	if !o.RequireWireGuard || t.Kind == WireGuard {
		return t, nil
	}
	return Tunnel{WireGuard, cmp.Or(h.tunnel().Port, DefaultWireGuardPort)},
		fmt.Errorf("the network is not set to WireGuard, which this host requires; run 'meshkv net init %v --tunnel wireguard'", h.Network.Range)
}

// errRenamed means that the state directory belongs to another node than the agent.
var errRenamed = errors.New("if this machine was renamed or cloned, run 'meshkv net leave' first")

// awaitAgent waits for the agent, and checks that it has the given name, if that is not empty.
func awaitAgent(ctx context.Context, o Options, name string) (node client.Member, err error) {
	if err := o.Connect(ctx); err != nil {
		return node, err
	}
	err = retry(ctx, o, "waiting for the agent", func(ctx context.Context) (err error) {
		node, err = localMember(ctx, o.Cluster)
		return err
	})
	if err == nil && name != "" && name != node.Name {
		err = fmt.Errorf("%w: the subnet in %s belongs to node %s, but the agent is %s; %w", client.ErrConflict, o.Dir, name, node.Name, errRenamed)
	}
	return node, err
}

// localMember returns the member that serves c.
func localMember(ctx context.Context, c client.Cluster) (client.Member, error) {
	status, err := c.Status(ctx)
	if err != nil {
		return client.Member{}, err
	}
	members, err := c.Members(ctx)
	if err != nil {
		return client.Member{}, err
	}
	i := slices.IndexFunc(members, func(m client.Member) bool { return m.Name == status.Name })
	if i < 0 {
		return client.Member{}, client.ErrJoining
	}
	return members[i], nil
}

// Allocate makes one attempt to allocate a subnet to h.Name, and stores the result in h. It
// first passes the network's range to checkRange, and returns any error from it. It also
// returns the network's tunnel.
func Allocate(ctx context.Context, c client.Cluster, checkRange func(netip.Prefix) error, h *Host) (Tunnel, error) {
	return allocate(ctx, c, checkRange, &blockSurvey{done: true}, h)
}

func allocate(ctx context.Context, c client.Cluster, checkRange func(netip.Prefix) error, blocks *blockSurvey, h *Host) (t Tunnel, err error) {
	// An agent that is still joining may not know which subnets are announced.
	if status, err := c.Status(ctx); err != nil {
		return t, err
	} else if !status.Ready {
		return t, fmt.Errorf("%w: %s", client.ErrJoining, problem.WhyNotReady(status.NotReady))
	}
	p, err := readPool(ctx, c)
	if err != nil {
		return t, err
	}
	if err := checkRange(p.network.Range); err != nil {
		return t, err
	}
	hosts, err := Hosts(ctx, c)
	if err != nil {
		return t, err
	}
	info, err := c.StrongInfo(ctx, SubnetsKeyspace)
	if err != nil {
		return t, err
	}
	if err := blocks.run(ctx, hosts); err != nil {
		return t, err
	}
	h.Network = p.network
	if h.Subnet, err = p.choose(h.Name, hosts, info.Revision > epochRevision, blocks.inUse); err != nil {
		return t, err
	}
	// A backup from before the switch to WireGuard names no tunnel, and VXLAN would send clear text.
	if i := slices.IndexFunc(hosts, func(h Host) bool { return h.WireGuard != nil }); i >= 0 && p.tunnel.Kind == "" {
		p.tunnel = hosts[i].tunnel()
	}
	// The runtime may still have the named networks of a host that has lost its state.
	if i := slices.IndexFunc(hosts, func(r Host) bool { return r.Name == h.Name && r.Network == h.Network && r.Subnet == h.Subnet }); i >= 0 {
		h.Named = hosts[i].Named
	}
	h.Token, err = p.claim(ctx, *h)
	return p.tunnel, err
}

// retry calls attempt until it succeeds, fails permanently, or ctx is done. It logs msg
// whenever the error changes.
func retry(ctx context.Context, o Options, msg string, attempt func(context.Context) error) error {
	var delay time.Duration
	var logged error
	for races := 0; ; {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		err := attempt(limited)
		cancel()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, errRaced) && races < maxRaces: // another host made progress, so retry at once
			races++
			continue
		case !temporary(err):
			return err
		case !oldmessage.SameText(logged, err):
			logged = err
			o.Logger.Info(msg, "err", err)
		}
		delay = backoff.Next(delay, 20*time.Millisecond, repairInterval)
		if wait.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
	}
}

// temporary reports whether err may go away without a change on this host.
func temporary(err error) bool {
	return slices.ContainsFunc([]error{
		ErrNoNetwork, client.ErrNoQuorum, client.ErrUnavailable, client.ErrJoining, client.ErrDraining,
		client.ErrOverloaded, client.ErrTimeout, client.ErrUnknownOutcome, context.DeadlineExceeded,
	}, func(target error) bool { return errors.Is(err, target) })
}

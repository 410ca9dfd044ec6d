package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
)

// closedLifetime is how long the kernel tracks a connection that has ended, at most.
const closedLifetime = 10 * time.Minute

// A BlockHistory is what a host must remember to decide whether its block of the second range is free.
type BlockHistory struct {
	// Former was the host's block when it last removed a network, at the time Removed.
	Former  netip.Prefix `json:"former,omitzero"`
	Removed time.Time    `json:"removed,omitzero"`
	// UsedBy lists the other hosts that used addresses of the block when this host joined. The host
	// binds no network until they report that they no longer do. The slice is never modified.
	UsedBy []string `json:"used_by,omitempty"`
}

// explains reports whether u is a closed connection of a container of a removed network.
func (b BlockHistory) explains(u Use) bool {
	return u.Closed && b.Former.Overlaps(u.Prefix) && time.Since(b.Removed) < closedLifetime
}

// uses is Kernel.Uses without the connections that the containers of removed networks had with their host.
func (d *daemon) uses() ([]Use, error) {
	uses, err := d.Kernel.Uses()
	return slices.DeleteFunc(uses, d.self().BlockHistory.explains), err
}

// rangeChecker returns the check of the range of this host's first named network. The host may
// have missed the survey, and must cut off neither itself nor another host.
func (d *daemon) rangeChecker(ctx context.Context, definitions []Definition) func(netip.Prefix) error {
	self := d.self()
	hosts := append(peersOf(self, self.admitted), self)
	var members []client.Member
	var usedElsewhere error
	if len(definitions) > 0 && len(self.Named.Networks) == 0 {
		members, _ = d.Cluster.Members(ctx) // without the agent, the hosts' records provide their addresses
		usedElsewhere = checkBlockUsers(ctx, d.Cluster, self, definitions[0].Range)
	}
	listUses := sync.OnceValues(d.uses)
	return func(r netip.Prefix) error {
		uses, err := listUses()
		return cmp.Or(err, usedElsewhere, checkBlocks(r, hosts, memberUses(members, hosts)), self.checkOwnUses(r, hosts, uses))
	}
}

// checkBlockUsers returns an error unless the hosts in BlockHistory.UsedBy have left, or confirm that the block of self in r is free.
func checkBlockUsers(ctx context.Context, c client.Cluster, self Host, r netip.Prefix) error {
	q := question{Ranges: []netip.Prefix{r}, Hosts: self.BlockHistory.UsedBy}
	if len(q.Hosts) == 0 {
		return nil
	}
	hosts, err := Hosts(ctx, c)
	if err != nil {
		return err
	}
	f, err := survey(ctx, c, slices.DeleteFunc(hosts, func(h Host) bool { return h.Removed || !q.asks(h.Name) }), q)
	if err != nil {
		return err
	}
	if len(f.silent) > 0 {
		return fmt.Errorf("the block %v may still be in use on %s; start 'meshkv net run' there", self.blockIn(r), joinSome(f.silent, ", "))
	}
	return checkBlocks(r, []Host{self}, avoidable(r, f.uses()))
}

// A blockSurvey finds the subnets that a new host should avoid, because their blocks of the second range are in use.
type blockSurvey struct {
	Options
	name string // of the new host

	done        bool // the fields below are set
	definitions []Definition
	named       netip.Prefix
	uses        []Use
	answers     []answer
}

// run asks the hosts, unless an earlier attempt to allocate has done so.
func (b *blockSurvey) run(ctx context.Context, hosts []Host) (err error) {
	if b.done || len(hosts) == 0 {
		return nil
	}
	if _, b.definitions, err = readNamed(ctx, b.Cluster); err != nil && !errors.Is(err, client.ErrDenied) {
		return err
	}
	if b.named = rangeInUse(hosts, b.definitions); !b.named.IsValid() {
		return nil
	}
	own, err := b.Kernel.Uses()
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool { return h.Name == b.name })
	q := question{Ranges: []netip.Prefix{b.named}}
	f, err := survey(ctx, b.Cluster, others, q)
	if len(f.silent) > 0 {
		b.Logger.Info("choosing a subnet without the routes and connections of some hosts", "hosts", joinSome(f.silent, ", "))
	}
	b.uses = avoidable(b.named, append(f.uses(), summarize(own, q.Ranges)...))
	b.answers, b.done = f.answers, err == nil
	return err
}

// inUse reports whether the block that belongs to a subnet of n is in use.
func (b *blockSurvey) inUse(n Network, subnet netip.Prefix) bool {
	return b.named.Addr().Is4() && checkBlocks(b.named, []Host{{Network: n, Subnet: subnet}}, b.uses) != nil
}

// usersOf returns the other hosts that use addresses of the block of h.
func (b *blockSurvey) usersOf(h Host) (names []string) {
	for _, a := range b.answers {
		if checkBlocks(b.named, []Host{h}, avoidable(b.named, a.Uses)) != nil {
			names = append(names, a.Host)
		}
	}
	return names
}

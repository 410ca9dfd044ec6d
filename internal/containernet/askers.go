package containernet

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// askerTimeout is how long the queries from a new address wait for the runtime to list its
	// container. It is below the 4 s after which Docker's resolver gives up.
	askerTimeout = 2500 * time.Millisecond
	// relistDelay is how soon the runtime is asked again for a list that may lag behind its
	// events. Docker reports that a container has joined or left a network before its list shows that.
	relistDelay = 500 * time.Millisecond
)

// Askers holds the runtime's list of this host's containers, so that the resolver can tell who
// asks. A container may ask before the runtime lists it, and may have the address of one that is
// still listed. Askers is safe for concurrent use.
type Askers struct {
	self       func() Host
	listing    chan struct{}               // wakes the task that lists the containers
	route      func(context.Context) error // repairs the containers' routes, and calls noteAttached
	quarantine quarantine

	names        claimTable
	ownersSynced chan struct{} // closed once names has the agent's records, and not only stored ones

	mu         sync.Mutex                  // protects the fields below
	containers []Container                 // of the last listing that succeeded; never modified
	answered   bool                        // the last listing succeeded
	events     uint64                      // counts the runtime's events, starting at 1
	seen       uint64                      // the value of events when the last listing started
	updated    chan struct{}               // closed and replaced by each listing
	deadlines  map[netip.Addr]time.Time    // of the addresses that have asked since the last event
	inside     map[netip.Addr][]netip.Addr // the values of Attachment.Addr, by each address in Attachment.Others
	internal   []netip.Prefix              // see Runtime.InternalSubnets; nil until they are known
}

func newAskers(self func() Host) *Askers {
	return &Askers{
		self: self, listing: make(chan struct{}, 1), names: claimTable{changed: make(chan struct{}, 1)}, ownersSynced: make(chan struct{}),
		events: 1, updated: make(chan struct{}), deadlines: map[netip.Addr]time.Time{},
	}
}

// awaitOwners waits for a.ownersSynced, for at most askerTimeout, and reports whether it is closed. With a
// catalog that is newer than the owners, the name of a stopped container would lead to another project.
func (a *Askers) awaitOwners(ctx context.Context) bool {
	select {
	case <-a.ownersSynced:
	case <-time.After(askerTimeout):
	case <-ctx.Done():
	}
	return wait.Closed(a.ownersSynced)
}

// expire records that the containers may have changed.
func (a *Askers) expire() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.events++
	clear(a.deadlines)
}

// generation returns the value to pass to update, for a listing that starts now.
func (a *Askers) generation() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.events
}

func (a *Askers) update(generation uint64, containers []Container, answered bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.seen, a.answered = generation, answered; answered {
		a.containers = containers
	}
	close(a.updated)
	a.updated = make(chan struct{})
}

// listed returns the containers, and whether the runtime answers.
func (a *Askers) listed() (_ []Container, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.containers, a.answered
}

func (a *Askers) noteAttached(attached []Attachment) {
	inside := map[netip.Addr][]netip.Addr{}
	for _, attachment := range attached {
		for _, other := range attachment.Others {
			inside[other] = append(inside[other], attachment.Addr)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.inside = inside
}

// canonical returns the address on one of meshkv's networks of the container that has addr, or else addr.
func (a *Askers) canonical(addr netip.Addr) netip.Addr {
	a.mu.Lock()
	defer a.mu.Unlock()
	if own := a.inside[addr]; len(own) > 0 {
		return own[0]
	}
	return addr
}

func (a *Askers) setInternalSubnets(subnets []netip.Prefix) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.internal = append([]netip.Prefix{}, subnets...)
}

// leadsOutside reports whether an address is known to be on none of the engine's internal networks.
func (a *Askers) leadsOutside(addr netip.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.internal != nil && !slices.ContainsFunc(a.internal, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// hasOutlet reports whether the container with that address is on one of the engine's own networks that is not internal.
func (a *Askers) hasOutlet(addr netip.Addr) bool {
	a.mu.Lock()
	inside, known := a.inside, a.internal != nil
	a.mu.Unlock()
	if addr = a.canonical(addr); a.outside(addr) { // the engine's other containers need DNS even while its API is down
		return !known || a.leadsOutside(addr)
	}
	for other, own := range inside {
		if slices.Contains(own, addr) && a.leadsOutside(other) {
			return true
		}
	}
	return false
}

// outside reports whether addr is on none of meshkv's networks.
func (a *Askers) outside(addr netip.Addr) bool {
	h := a.self()
	return !h.Network.Range.Contains(addr) && !h.Block().Contains(addr)
}

// networkOf returns the network of an address, as in Container, and whether a container of this host can have it.
func (a *Askers) networkOf(addr netip.Addr) (network string, local bool) {
	h := a.self()
	for _, b := range h.Named.Networks {
		if h.subnetOf(b).Contains(addr) {
			return b.Name, true
		}
	}
	return "", h.Subnet.Contains(addr) && addr != h.Gateway() && addr != h.TunnelAddr()
}

// identify returns the listed container with that address. Its named networks precede the shared one.
func (a *Askers) identify(addr netip.Addr) (who asker, ok bool) {
	containers, _ := a.listed()
	i := slices.IndexFunc(containers, func(c Container) bool { return c.Addr == addr })
	if i < 0 {
		return who, false
	}
	for _, c := range containers {
		if c.Name == containers[i].Name {
			who.networks = append(who.networks, c.Network)
		}
	}
	if slices.Sort(who.networks); who.networks[0] == "" {
		who.networks = append(who.networks[1:], "")
	}
	who.dependsOn, who.created = containers[i].DependsOn, containers[i].Created
	who.project = strings.ToLower(containers[i].Project)
	return who, true
}

// settled reports whether a listing has followed the given event, and either has addr or failed. a.mu must be held.
func (a *Askers) settled(addr netip.Addr, generation uint64) bool {
	return a.seen >= generation && (!a.answered || slices.ContainsFunc(a.containers, func(c Container) bool { return c.Addr == addr }))
}

// current reports whether await has nothing to wait for.
func (a *Askers) current(addr netip.Addr) bool {
	_, local := a.networkOf(addr)
	a.mu.Lock()
	defer a.mu.Unlock()
	return !local || a.settled(addr, a.events)
}

// await waits until the list is up to date for addr, for at most askerTimeout. It requests
// further listings meanwhile, since no event may follow.
func (a *Askers) await(ctx context.Context, addr netip.Addr) {
	a.mu.Lock()
	generation := a.events
	if a.deadlines[addr].IsZero() { // an address that the runtime never lists waits only once
		a.deadlines[addr] = time.Now().Add(askerTimeout)
	}
	ctx, cancel := context.WithDeadline(ctx, a.deadlines[addr])
	defer cancel()
	for ctx.Err() == nil && !a.settled(addr, generation) {
		updated := a.updated
		a.mu.Unlock()
		select {
		case <-updated:
		case <-time.After(relistDelay):
			wait.Notify(a.listing)
		case <-ctx.Done():
		}
		a.mu.Lock()
	}
	a.mu.Unlock()
}

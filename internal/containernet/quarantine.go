package containernet

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// publishedFile holds the publishedNames in the state directory.
	publishedFile   = "published.json"
	publishedFormat = 1
	// quarantineDelay is how long an address may be outdated before it is closed. A working agent corrects
	// the name sooner, which saves two changes of the firewall, and an engine needs longer to start a container.
	quarantineDelay = 100 * time.Millisecond
	// quarantineGrace is the longest time for corrected names to reach the other hosts and their proxies.
	quarantineGrace = 3 * time.Second
	// firstListTimeout is how long the start of the daemon waits for the runtime's containers.
	firstListTimeout = 2 * time.Second
)

// publishedNames holds this host's containers as the catalog of the other hosts lists them.
type publishedNames struct {
	Format int                     `json:"format"`
	Names  map[netip.Addr]occupant `json:"names"`
}

// An occupant is the container at an address. The zero value matches no container.
type occupant struct {
	Name string `json:"name"` // in the catalog
	ID   string `json:"id"`   // as in Container

	starting bool // as in Container
}

func occupantOf(c Container) occupant { return occupant{c.serviceName(), c.ID, c.Starting} }

// matches reports whether o and other are one container, which may have been renamed or created again.
func (o occupant) matches(other occupant) bool {
	return o.Name != "" && o.Name == other.Name || o.ID != "" && o.ID == other.ID
}

// A quarantine closes an address to other hosts while they may resolve a name to it whose container has left. The engine
// gives a free address to the next container at once, whether or not the agent can withdraw the name. The address opens
// when that container returns to it, or when the agent has corrected the name. A quarantine is safe for concurrent use.
type quarantine struct {
	saved map[netip.Addr]occupant // the contents of publishedFile; owned by syncNames

	mu        sync.Mutex              // protects the fields below
	occupants map[netip.Addr]occupant // according to the runtime
	published map[netip.Addr]occupant // according to other hosts; the zero value if they may disagree
	outdated  map[netip.Addr]closure  // the published addresses that have lost their container
}

// A closure is the period for which an outdated address is closed.
type closure struct {
	start time.Time
	end   time.Time // zero until the agent has corrected the name
}

// closed returns the addresses that other hosts must not reach.
func (q *quarantine) closed(now time.Time) (addrs []netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for addr, c := range q.outdated {
		if !now.Before(c.start) {
			addrs = append(addrs, addr)
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return addrs
}

// compare updates q.outdated, and reports whether it has added an address. q.mu must be held.
func (q *quarantine) compare(now time.Time) (added bool) {
	for addr, published := range q.published {
		current := q.occupants[addr]
		_, outdated := q.outdated[addr]
		if !published.matches(current) && !outdated {
			q.outdated[addr], added = closure{start: now.Add(quarantineDelay)}, true
		} else if published.matches(current) && !current.starting { // other hosts may still list a starting container as healthy
			delete(q.outdated, addr)
		}
	}
	return added
}

// restore sets the names that the previous run has published. They are outdated until their containers are found.
func (q *quarantine) restore(published map[netip.Addr]occupant, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.saved, q.occupants = published, maps.Clone(published)
	q.published, q.outdated = map[netip.Addr]occupant{}, map[netip.Addr]closure{}
	for addr, o := range published {
		q.published[addr], q.outdated[addr] = o, closure{start: now.Add(-quarantineGrace)}
	}
}

// noteRunning records the runtime's containers. It reports whether an address has become outdated.
func (q *quarantine) noteRunning(containers []Container, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.occupants = map[netip.Addr]occupant{}
	for _, c := range containers {
		q.occupants[c.Addr] = occupantOf(c)
	}
	return q.compare(now)
}

// noteAttached replaces noteRunning while the runtime does not answer. The containers that have outlived it keep their names.
func (q *quarantine) noteAttached(attached []Attachment, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.occupants, func(addr netip.Addr, _ occupant) bool {
		return !slices.ContainsFunc(attached, func(a Attachment) bool { return a.Addr == addr })
	})
	return q.compare(now)
}

// notePublishing must precede the registration of the containers, which may take effect even if it fails. It reports
// whether an address has become outdated, because its container has stopped since it was listed.
func (q *quarantine) notePublishing(containers []Container, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range containers {
		next := occupant{Name: c.serviceName(), ID: c.ID}
		if previous, ok := q.published[c.Addr]; ok && !previous.matches(next) {
			next = occupant{}
		}
		q.published[c.Addr] = next
	}
	return q.compare(now)
}

// noteRegistered opens the outdated addresses whose names have been correct for their grace period, which is at most
// as long as they had been closed. Unless synced is true, the other hosts may not receive what the agent has
// registered. It returns the time until the next grace period ends, or 0.
func (q *quarantine) noteRegistered(registered map[string]client.ServiceInstance, synced bool, now time.Time) (next time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	wrong := map[netip.Addr]bool{}
	for _, i := range registered {
		if addr, misleads := q.misleads(i); misleads {
			wrong[addr] = true
		}
	}
	for addr, c := range q.outdated {
		if !synced || wrong[addr] {
			q.outdated[addr] = closure{start: c.start}
			continue
		}
		if c.end.IsZero() {
			c.end = now.Add(min(now.Sub(c.start), quarantineGrace))
		}
		if left := c.end.Sub(now); left > 0 {
			q.outdated[addr] = c
			if next == 0 || left < next {
				next = left
			}
			continue
		}
		delete(q.outdated, addr)
		delete(q.published, addr)
		if o := q.occupants[addr]; registered[containerIDPrefix+o.Name].Service.Address == addr.String() {
			q.published[addr] = occupant{Name: o.Name, ID: o.ID}
		}
	}
	return next
}

// misleads reports whether an instance is a container that has left its address, or is starting there again. q.mu must be held.
func (q *quarantine) misleads(i client.ServiceInstance) (netip.Addr, bool) {
	c, isContainer := containerOf(i.Service)
	_, outdated := q.outdated[c.Addr]
	current := q.occupants[c.Addr]
	return c.Addr, isContainer && outdated && (current.Name != i.Service.Name || current.starting && !isStarting(i))
}

// withoutOutdated omits the previous occupants of the addresses, since the firewall does not separate containers on one bridge.
func (q *quarantine) withoutOutdated(instances []client.ServiceInstance) []client.ServiceInstance {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.outdated) == 0 {
		return instances
	}
	return slices.DeleteFunc(slices.Clone(instances), func(i client.ServiceInstance) bool {
		_, misleads := q.misleads(i)
		return misleads
	})
}

// snapshot returns a copy of q.published, and whether an address is outdated.
func (q *quarantine) snapshot() (published map[netip.Addr]occupant, outdated bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return maps.Clone(q.published), len(q.outdated) > 0
}

// startQuarantine must be called before the tunnel is restored.
func (d *daemon) startQuarantine(ctx context.Context) {
	var published publishedNames
	if err := readJSON(filepath.Join(d.Dir, publishedFile), publishedFormat, &published); err != nil {
		d.Logger.Warn("cannot read the published names", "err", err)
	}
	d.quarantine.restore(published.Names, time.Now())
	if len(published.Names) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, firstListTimeout)
	defer cancel()
	containers, err := runningContainers(ctx, d.Options, d.self())
	d.noteOccupants(containers, err == nil)
}

// noteOccupants passes the result of a listing to the quarantine.
func (d *daemon) noteOccupants(containers []Container, answered bool) {
	if answered {
		d.scheduleClosure(d.quarantine.noteRunning(containers, time.Now()))
	} else if attached, complete, _ := d.Bridge.Attachments(d.self()); complete { // withdrawStopped reports the error
		d.scheduleClosure(d.quarantine.noteAttached(attached, time.Now()))
	}
}

// scheduleClosure wakes maintainIsolation after quarantineDelay, if an address has just become outdated.
func (d *daemon) scheduleClosure(outdated bool) {
	if outdated {
		time.AfterFunc(quarantineDelay, func() { wait.Notify(d.isolation) })
	}
}

// reviewQuarantine opens the addresses whose names the agent has corrected. It resets recheck to
// the end of the next grace period.
func (d *daemon) reviewQuarantine(ctx context.Context, recheck *time.Timer) error {
	if _, outdated := d.quarantine.snapshot(); !outdated {
		return nil
	}
	registered, err := registeredContainers(ctx, d.Catalog)
	if err == nil { // this fails until the agent has synced with its peers
		_, err = d.Catalog.Instances(ctx, &client.ServiceQuery{Node: d.self().Name})
	}
	if next := d.quarantine.noteRegistered(registered, err == nil, time.Now()); next > 0 {
		recheck.Reset(next)
	}
	wait.Notify(d.isolation)
	return errors.Join(err, d.savePublished())
}

// savePublished stores the published names, so that a restart or a reboot resumes the quarantine.
func (d *daemon) savePublished() error {
	published, _ := d.quarantine.snapshot()
	if maps.Equal(published, d.quarantine.saved) {
		return nil
	}
	err := writeJSON(filepath.Join(d.Dir, publishedFile), publishedNames{publishedFormat, published})
	if err == nil {
		d.quarantine.saved = published
	}
	return err
}

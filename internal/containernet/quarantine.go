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
	// quarantineGrace is the time for corrected names to reach the other hosts and their proxies.
	quarantineGrace = 3 * time.Second
	// maxQuarantine keeps containers reachable on a host whose agent stays down. By then, the other
	// hosts consider that agent failed, and prefer the replicas elsewhere.
	maxQuarantine = 30 * time.Second
	// firstListTimeout is how long the start of the daemon waits for the runtime's containers.
	firstListTimeout = 2 * time.Second
)

// publishedNames is what the other hosts believe about this host's containers.
type publishedNames struct {
	Format int                   `json:"format"`
	Names  map[netip.Addr]string `json:"names"`
}

// A quarantine holds the addresses that have changed hands while the daemon was down, as they do at
// a reboot. Other hosts still resolve the previous names to them, so they accept no connections
// from there until the names are corrected. A quarantine is safe for concurrent use.
type quarantine struct {
	saved map[netip.Addr]string // the contents of publishedFile; owned by syncNames

	mu    sync.Mutex            // protects names
	names map[netip.Addr]string // as published before the daemon started
}

func (q *quarantine) addresses() []netip.Addr {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.SortedFunc(maps.Keys(q.names), netip.Addr.Compare)
}

func (q *quarantine) set(names map[netip.Addr]string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.names = names
}

// release ends the quarantine of the containers that have their published address, and are not starting.
func (q *quarantine) release(containers []Container) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range containers {
		if q.names[c.Addr] == c.serviceName() && !c.Starting {
			delete(q.names, c.Addr)
		}
	}
}

// withoutOutdated omits the previous owners of the addresses, which the agent restores after a reboot.
func (q *quarantine) withoutOutdated(instances []client.ServiceInstance) []client.ServiceInstance {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.names) == 0 {
		return instances
	}
	return slices.DeleteFunc(slices.Clone(instances), func(i client.ServiceInstance) bool {
		c, ok := containerOf(i.Service)
		return ok && q.names[c.Addr] == i.Service.Name && !isStarting(i)
	})
}

// namesCorrected reports whether the agent has none of the outdated names, even if others could not be published.
func (d *daemon) namesCorrected(ctx context.Context) bool {
	registered, err := registeredContainers(ctx, d.Catalog)
	return err == nil && len(d.quarantine.withoutOutdated(slices.Collect(maps.Values(registered)))) == len(registered)
}

// startQuarantine must be called before the tunnel is restored.
func (d *daemon) startQuarantine(ctx context.Context) {
	var published publishedNames
	if err := readJSON(filepath.Join(d.Dir, publishedFile), publishedFormat, &published); err != nil {
		d.Logger.Warn("cannot read the published names", "err", err)
	}
	d.quarantine.saved = maps.Clone(published.Names)
	if len(published.Names) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, firstListTimeout)
	defer cancel()
	containers, err := runningContainers(ctx, d.Options, d.self())
	if err != nil { // containers that have outlived their runtime keep their names, as in withdrawStopped
		attached, _, _ := d.Bridge.Attachments(d.self())
		for _, a := range attached {
			delete(published.Names, a.Addr)
		}
	}
	d.quarantine.set(published.Names)
	d.quarantine.release(containers)
	if addrs := d.quarantine.addresses(); len(addrs) > 0 {
		d.Logger.Info("closing addresses to other hosts until the agent has published their new names", "addrs", addrs, "at_most", maxQuarantine)
	}
}

// endQuarantine waits until the names are published, and the agent has synced with its peers,
// for at most maxQuarantine.
func (d *daemon) endQuarantine(ctx context.Context, published <-chan struct{}) {
	ctx, cancel := context.WithTimeout(ctx, maxQuarantine)
	defer cancel()
	select {
	case <-published:
	case <-ctx.Done():
	}
	if len(d.quarantine.addresses()) == 0 {
		return
	}
	_ = retry(ctx, d.Options, "waiting for the catalog", func(ctx context.Context) error { // syncNames reports a lasting error
		_, err := d.Catalog.Instances(ctx, &client.ServiceQuery{Node: d.self().Name})
		return err
	})
	if wait.Sleep(ctx, quarantineGrace) == nil || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		d.quarantine.set(nil)
		wait.Notify(d.isolation)
		wait.Notify(d.askers.listing) // which leads to savePublished
	}
}

func (d *daemon) savePublished(containers []Container) error {
	names := map[netip.Addr]string{}
	for _, c := range containers {
		names[c.Addr] = c.serviceName()
	}
	if maps.Equal(names, d.quarantine.saved) || len(d.quarantine.addresses()) > 0 { // a restart must resume the quarantine
		return nil
	}
	err := writeJSON(filepath.Join(d.Dir, publishedFile), publishedNames{publishedFormat, names})
	if err == nil {
		d.quarantine.saved = names
	}
	return err
}

package consulbridge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/services"
)

const (
	// heartbeatInterval is how often the exporter renews a copy, and how long it waits after Consul has rejected one.
	heartbeatInterval = copyTTL / 3
	// slowWrite is the duration of a write that has waited for Consul's servers.
	slowWrite = 3 * time.Second
	// startGrace is how long the copies of a node's previous run stay, so that holds can return.
	startGrace = 6 * time.Second
	// conflictAfter is how long two registrations of one instance may differ before that is a problem.
	conflictAfter = 30 * time.Second
)

// An Exporter registers copies of a node's services at a Consul agent, and keeps their health current. It
// runs apart from the [Follower], because a write can block while Consul has no leader.
type Exporter struct {
	poller
	catalog client.ServiceCatalog
	bridge  services.Bridge

	started  time.Time
	agreedAt time.Time        // when there was last no conflict
	writes   map[string]write // the latest for each copy
	stalled  bool             // a write was slow, and Consul has had no leader since
}

// A write is an attempt to change a copy.
type write struct {
	at  time.Time
	err error
}

func (w write) isRecent() bool       { return time.Since(w.at) < heartbeatInterval }
func (w write) failedRecently() bool { return w.err != nil && w.isRecent() }

// NewExporter returns an exporter that does nothing before Run.
func NewExporter(n Node, consul *consulclient.Client) *Exporter {
	now := time.Now()
	return &Exporter{poller: poller{consul: consul}, catalog: n.Services(), bridge: n.ServiceBridge(), started: now, agreedAt: now, writes: make(map[string]write)}
}

// Run maintains the copies until ctx is done. They stay after that, so that a restart leaves no gap.
func (e *Exporter) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if e.stalled { // each write would block the agent's lists again
			e.bridge.Report("export", "this node does not update the copies of its services at its Consul agent, which waits for a leader, so they become critical there",
				"restore Consul's leader, or send the lookups to meshkv")
			var leader string
			e.stalled = e.consul.Get(ctx, "status/leader", "", &leader) != nil || leader == ""
		} else if p, err := e.plan(ctx); err == nil { // the follower reports why the agent is unreadable
			e.apply(ctx, p)
			e.report(ctx, p)
		}
		_ = wait.Sleep(ctx, pollInterval) // the loop checks ctx
	}
}

func (e *Exporter) plan(ctx context.Context) (p copyPlan, err error) {
	s, err := e.poll(ctx)
	if err != nil {
		return p, err
	}
	local, err := e.catalog.Local(ctx)
	if err != nil {
		return p, err
	}
	token, err := e.consul.Token()
	if err != nil {
		return p, err
	}
	p = planCopies(local.Instances, s, token)
	if slices.ContainsFunc(p.register, func(r consulclient.Registration) bool { return !e.writes[r.ID].failedRecently() }) {
		_, err = e.consul.Verify(ctx) // the ACLs may hide a registration that needs no copy
	}
	return p, err
}

// apply executes p, the most urgent writes first. It stops once the plan may be outdated.
func (e *Exporter) apply(ctx context.Context, p copyPlan) {
	planned, known := time.Now(), make(map[string]bool)
	try := func(id string, heartbeat bool, send func() error) {
		known[id] = true
		last := e.writes[id]
		if resting := last.failedRecently() || heartbeat && last.isRecent(); !resting && time.Since(planned) < pollInterval {
			began := time.Now()
			e.writes[id] = write{began, send()}
			e.stalled = time.Since(began) >= slowWrite
		}
	}
	update := func(r consulclient.Registration) func() error {
		return func() error {
			return e.consul.Put(ctx, "agent/check/update/"+r.Check.CheckID, map[string]client.CheckStatus{"Status": r.Check.Status})
		}
	}
	for _, r := range p.update {
		try(r.ID, false, update(r))
	}
	for _, id := range p.remove {
		if time.Since(e.started) >= startGrace {
			try(id, false, func() error {
				_, err := e.consul.Do(ctx, http.MethodPut, "agent/service/deregister/"+id, "", nil)
				return err
			})
		}
	}
	for _, r := range p.register {
		try(r.ID, false, func() error { return e.consul.Put(ctx, "agent/service/register", r) })
	}
	slices.SortFunc(p.current, func(a, b consulclient.Registration) int { return e.writes[a.ID].at.Compare(e.writes[b.ID].at) })
	for _, r := range p.current {
		try(r.ID, true, update(r))
	}
	maps.DeleteFunc(e.writes, func(id string, _ write) bool { return !known[id] })
}

func (e *Exporter) report(ctx context.Context, p copyPlan) {
	if ctx.Err() != nil {
		return
	}
	var cause, fix string
	for _, id := range slices.Sorted(maps.Keys(e.writes)) {
		if err := e.writes[id].err; err != nil {
			cause = fmt.Sprintf("this node cannot update the service %q at its Consul agent: %s", id, display.OneLine(err.Error()))
			fix = "change the registration at meshkv, so that Consul accepts it"
			if errors.Is(err, consulclient.ErrDenied) {
				fix = `give the bridge's token write permission on service_prefix ""`
			}
			break
		}
	}
	e.bridge.Report("export", cause, fix)

	cause = ""
	if len(p.conflicts) == 0 {
		e.agreedAt = time.Now()
	} else if time.Since(e.agreedAt) >= conflictAfter {
		cause = fmt.Sprintf("services of this node are also registered at its Consul agent, and differ: %.600s", strings.Join(p.conflicts, "; "))
	}
	e.bridge.Report("conflict", cause, "deregister an instance at the system that its application no longer uses, and drain it at the other")
}

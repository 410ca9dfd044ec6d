package strongadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/role"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/strongspace"
)

const (
	// checkTimeout limits one health check.
	checkTimeout = 3 * time.Second
	// hedgeDelay is how long a node that is not a server waits for one server's health
	// report before it also asks the next server.
	hedgeDelay = 400 * time.Millisecond
	// maxServersAsked is how many servers a node asks for a health report before it
	// gives up.
	maxServersAsked = 5
)

// HealthConfig holds the dependencies of a HealthMonitor.
type HealthConfig struct {
	Name       string    // name of this node
	Started    time.Time // when this node started
	ReadyAlone bool      // see node.Config.ReadyAlone
	Disposable bool      // the node is expected to be replaced by one with another name and an empty disk
	Mesh       *mesh.Mesh
	Strong     *strongspace.Manager
	Replicas   *replicas.Set
	Directory  *peers.Directory
	Links      *peers.Table
	Seeds      *peers.Seeds
	Peers      *forward.Forwarder
}

// A HealthMonitor runs the health checks of one node.
type HealthMonitor struct {
	cfg HealthConfig

	lastSurvey  atomic.Pointer[timedFacts] // nil before the first survey
	wipeChecked atomic.Bool                // set once this server knows whether it has lost Raft state; see checkWiped
	handover    atomic.Pointer[string]     // what awaitHandover waits for; nil once it is done

	mu      sync.Mutex    // protects the fields below
	running chan struct{} // closed when the check in progress ends; nil if there is none
	started uint64        // number of checks that have started
	last    client.Health // result of the last completed check
	lastID  uint64        // sequence number of the check that produced m.last
}

// timedFacts is the result of a survey and the time at which the survey started.
type timedFacts struct {
	facts *health.Facts
	at    time.Time
}

// NewHealthMonitor returns a HealthMonitor.
func NewHealthMonitor(cfg HealthConfig) *HealthMonitor {
	m := &HealthMonitor{cfg: cfg}
	if cfg.Disposable {
		m.handover.Store(new("it has not asked the other servers"))
	}
	return m
}

// Health implements node.Node.Health.
func (m *HealthMonitor) Health(ctx context.Context) client.Health {
	ctx, cancel := wait.WithMargin(ctx)
	defer cancel()
	ctx, cancel = context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	return m.coalesce(ctx, func(ctx context.Context) client.Health {
		if facts := m.Survey(ctx); facts != nil {
			return summarize(facts, m.cfg.Name, m.InMinority())
		}
		return m.askServers(ctx)
	})
}

// coalesce returns the result of a check that starts after the call. Concurrent callers share
// one check, so that many clients cannot overload the servers.
func (m *HealthMonitor) coalesce(ctx context.Context, check func(context.Context) client.Health) client.Health {
	m.mu.Lock()
	defer m.mu.Unlock()
	for stale := m.started; m.lastID <= stale; {
		if ctx.Err() != nil {
			return unknownHealth("the servers did not answer in time")
		}
		if running := m.running; running != nil {
			m.mu.Unlock()
			select {
			case <-running:
			case <-ctx.Done():
			}
			m.mu.Lock()
			continue
		}
		m.started++
		m.running = make(chan struct{})
		m.mu.Unlock()
		result := check(ctx)
		m.mu.Lock()
		close(m.running)
		m.running = nil
		if ctx.Err() == nil { // discard the result of a canceled check, in which servers may wrongly look unreachable
			m.last, m.lastID = result, m.started
		}
	}
	return m.last
}

// Survey asks all servers for the state of their Raft replicas. It returns nil if this node
// is not a server.
func (m *HealthMonitor) Survey(ctx context.Context) *health.Facts {
	h := m.cfg.Strong.Host()
	if h == nil {
		return nil
	}
	start := time.Now()
	facts := h.Survey(ctx, m.cfg.Directory.View().Servers()...)
	m.addDetours(&facts)
	if ctx.Err() == nil {
		m.lastSurvey.Store(&timedFacts{&facts, start})
	}
	return &facts
}

// addDetours records which replicas depend on other servers as relays.
func (m *HealthMonitor) addDetours(f *health.Facts) {
	for _, s := range f.Servers {
		member, _ := m.cfg.Mesh.Member(s.Name)
		// A relay that is not a server outlasts every failure of servers. Older versions do not say
		// which servers they reach directly, and must not block the rolling upgrade that replaces them.
		otherRelay := slices.ContainsFunc(member.Via, func(name string) bool {
			relay, _ := m.cfg.Mesh.Member(name)
			return relay.Status == mesh.StatusAlive && f.Server(name).Name == ""
		})
		if len(member.Via) == 0 || otherRelay || member.Level < protocol.DirectServers {
			continue
		}
		detour := &health.Detour{Via: slices.DeleteFunc(member.Via, func(name string) bool { return !f.Server(name).Up }), Partial: member.Partial, Direct: member.Direct}
		for _, g := range f.Groups {
			for i, r := range g.Replicas {
				if r.Server == s.Name {
					g.Replicas[i].Detour = detour
				}
			}
		}
	}
}

// askServers fetches the health from the first server that knows it, using hedged requests.
func (m *HealthMonitor) askServers(ctx context.Context) client.Health {
	servers := m.cfg.Directory.View().Servers()
	if len(servers) == 0 {
		return m.healthWithoutServers()
	}
	servers = servers[:min(len(servers), maxServersAsked)]

	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan client.Health, len(servers))
	var answer client.Health
	for asked, answered := 0, 0; answered < len(servers); {
		var hedge <-chan time.Time
		if asked < len(servers) {
			server := servers[asked]
			work.Go(func() { answers <- m.askServer(ctx, server) })
			asked, hedge = asked+1, time.After(hedgeDelay)
		}
		select {
		case answer = <-answers:
			if answered++; answer.FailureTolerance != nil {
				return answer
			}
		case <-hedge:
		}
	}
	return answer
}

func (m *HealthMonitor) askServer(ctx context.Context, server string) (result client.Health) {
	err := m.cfg.Peers.Client(ctx, server, func(ctx context.Context, c *client.Client) (err error) {
		result, err = c.Health(ctx)
		return err
	})
	switch {
	case errors.Is(err, client.ErrBadRequest), errors.Is(err, client.ErrDenied):
		result = unknownHealth("the servers run an older version that does not report it")
		result.Problems[0].Action = "upgrade a server to a version that reports cluster health"
	case err != nil:
		result = unknownHealth(fmt.Sprintf("no server answers %s (%s: %v)", m.cfg.Name, server, err))
	default:
		result.SeenBy = cmp.Or(result.SeenBy, server) // older versions omit it
	}
	return result
}

// healthWithoutServers returns the cluster's health when this node sees no live server.
// A cluster that has never had servers is healthy.
func (m *HealthMonitor) healthWithoutServers() client.Health {
	why, servers := m.whyNoServer()
	if why == "" {
		return client.Health{SafeToStop: true}
	}
	h := unknownHealth(why)
	h.Problems[0].Servers = servers
	return h
}

// whyNoServer explains why a node that is not a server cannot use one, and returns the servers that
// it knows. The explanation is empty if the cluster has never had a server.
func (m *HealthMonitor) whyNoServer() (why string, servers []string) {
	servers = m.cfg.Directory.View().KnownServers()
	switch {
	case len(servers) > 0:
		why = fmt.Sprintf("%s reaches no server (%s)", m.cfg.Name, report.List(servers))
	case m.cfg.Strong.HasEntries():
		why = m.cfg.Name + " reaches no server"
	case !m.cfg.Seeds.None() && !m.cfg.Links.EverLinked():
		why = "the node has not joined its cluster yet"
	}
	return why, servers
}

func unknownHealth(why string) client.Health {
	text := "the failure tolerance is unknown, because " + why
	return client.Health{
		Reasons:  []string{text},
		Problems: []client.HealthProblem{{Kind: string(problem.HealthUnknown), Problem: text, Action: "start the servers, or repair the network to them"}},
	}
}

// InMinority reports whether this node may be on the smaller side of a partition.
func (m *HealthMonitor) InMinority() bool {
	reached, silent := 0, 0
	members := slices.DeleteFunc(slices.Clone(m.cfg.Directory.View().Listed(time.Now())), (*peers.Member).Left)
	for _, member := range role.PreferPermanent(members, func(m *peers.Member) []string { return m.Roles }) {
		switch {
		case member.Healthy():
			reached++
		case !member.Stopped:
			silent++
		}
	}
	return problem.IsMinority(reached, silent)
}

// summarize converts the result of a server's survey to its API form. The texts call the server
// by name, because other nodes pass them on.
func summarize(f *health.Facts, server string, inMinority bool) client.Health {
	h := client.Health{SurvivesZoneLoss: f.SurvivesZoneLoss(), SafeToStop: f.SafeToStop(), SeenBy: server}
	for _, reason := range f.UnsafeReasons() {
		h.Reasons = append(h.Reasons, problem.Named(server, reason))
	}
	if tolerance, known := f.Tolerance(); known {
		h.FailureTolerance = &tolerance
	}
	problems := f.Problems()
	problem.AddCaution(problems, inMinority)
	for _, p := range problems {
		h.Problems = append(h.Problems, client.HealthProblem{Kind: string(p.Code), Servers: p.Nodes, Problem: problem.Named(server, p.Cause), Action: problem.Named(server, p.Fix)})
	}
	h.Reasons, h.Problems = h.Reasons[:min(len(h.Reasons), report.MaxWarnings)], h.Problems[:min(len(h.Problems), report.MaxWarnings)]
	for _, g := range f.Groups {
		group := client.GroupHealth{Name: g.Name, Keyspaces: g.Keyspaces, FailureTolerance: g.Tolerance(), Leader: g.Leader, Change: g.Change, WantedVoters: g.Wanted}
		for _, r := range g.Replicas {
			group.Replicas = append(group.Replicas, client.ReplicaHealth{ID: r.ID, Server: r.Server, Zone: r.Zone, Voter: r.Voter, State: string(r.State), Lag: r.Lag})
		}
		h.Groups = append(h.Groups, group)
	}
	return h
}

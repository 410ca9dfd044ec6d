//go:build linux

package plans

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/jepsen/cuts"
)

// The kinds of fault besides those of package cuts.
const (
	killOne      = "kill"
	killMinority = "kill-minority"
	killServers  = "kill-servers"
	hungDisk     = "hung-disk"
	highLatency  = "latency" // 100 ms each way, between a minority and all other machines
)

// faultKinds returns the names of the faults that the test bed can inject, apart from starvation
// and hostFaults. A change to the list changes the plan of every seed.
func faultKinds() []string {
	names := []string{killOne, killMinority, killServers, hungDisk, highLatency}
	for _, k := range cuts.Kinds() {
		if k.Do == cuts.Drop {
			names = append(names, k.Name)
		}
	}
	return names
}

// A fault is a step that is, or was, in effect.
type fault struct {
	step    operator.Step
	victims []*managedNode
	killed  []*managedNode // the nodes that wait for their restart
	hits    func() int     // how often the fault has dropped or delayed something; nil if it does not count
	heal    func()         // restarts no node; any goroutine may call it, also repeatedly
	finish  func()         // if not nil, the part of the cure that only the test's goroutine may run
}

// suffer injects a fault for 2 to 14 s. The longest faults outlast failure detection.
func (r *faultRun) suffer(s operator.Step) {
	d := time.Duration(2+3*(s.Target%5)) * time.Second
	if s.Has(operator.Long) || slices.Contains(hostFaults, s.Kind) && s.Kind != lowDisk && s.Kind != fullDisk {
		r.endure(s, d)
		return
	}
	r.endLastingFault()
	f := r.inject(s, r.victims(s, func(*managedNode) bool { return true }), false)
	if d > detectionTime {
		var certain []*fault // a later step may restart or replace the victims of an overlapping fault
		if !s.Has(operator.Overlap) {
			certain = []*fault{f}
		}
		r.askDoctors(max(detectionTime, d-doctorTimeout/2), certain, time.Now().Add(d), nil)
	}
	if f.killed != nil {
		r.work()
		time.Sleep(d) // without churn, because a new agent may need the servers to start
		r.restart(f)
		r.extendFaults(0)
		return
	}
	r.extendFaults(d)
	time.AfterFunc(d, f.heal)
	end := time.Now().Add(d)
	r.work()
	if !s.Has(operator.Overlap) {
		r.pass(time.Until(end))
	}
}

// extendFaults records that a fault ends after d.
func (r *faultRun) extendFaults(d time.Duration) {
	if end := time.Now().Add(d); end.After(r.faultsEnd) {
		r.faultsEnd = end
	}
}

// injectForever injects the faults that stay in place during the liveness check, and returns
// the core: the nodes that they spare, which include a majority of the voters of every group.
func (r *faultRun) injectForever(steps []operator.Step) (core []*managedNode) {
	r.pass(time.Until(r.faultsEnd))
	groups := r.groups(operator.Unavailable)
	core = slices.Clone(r.nodes)
	leaveCore := func(n *managedNode) bool {
		rest := slices.DeleteFunc(slices.Clone(core), func(other *managedNode) bool { return other == n })
		for _, group := range groups {
			voters := votersOf(map[string]client.StrongInfo{"": group})
			spared := slices.DeleteFunc(slices.Clone(voters), func(v operator.Voter) bool { return !slices.Contains(rest, r.find(v.Server)) })
			if 2*len(spared) <= len(voters) {
				return false
			}
		}
		if len(rest) < 2 || len(rest) == len(core) {
			return false
		}
		core = rest
		return true
	}
	sides := make([][]*managedNode, len(steps))
	for i, s := range steps { // before the first fault, which may hide the leader
		sides[i] = r.victims(s, leaveCore)
	}
	for i, s := range steps {
		if len(sides[i]) == 0 {
			r.skip(s, "the core needs every node")
		} else {
			r.inject(s, sides[i], true)
		}
	}
	return core
}

// victims returns the nodes that a fault acts on: the step's target and, if the kind of
// fault needs more, random other nodes. It leaves out the nodes that accept rejects.
func (r *faultRun) victims(s operator.Step, accept func(*managedNode) bool) (victims []*managedNode) {
	target := r.target(s)
	candidates, count := r.shuffled(s, target), max(len(r.nodes)/2, 1)
	switch k, _ := cuts.KindOf(s.Kind); {
	case s.Kind == killServers:
		target, candidates, count = r.contact(), r.servers(), len(r.servers())
	case s.Kind == operator.StarvedAll:
		count = len(r.nodes)
	case k.One, slices.Contains(hostFaults, s.Kind), slices.Contains([]string{killOne, hungDisk, operator.Starved}, s.Kind):
		count = 1
	}
	for _, n := range slices.Concat([]*managedNode{target}, candidates) {
		if len(victims) < count && !slices.Contains(victims, n) && accept(n) {
			victims = append(victims, n)
		}
	}
	return victims
}

// shuffled returns all other nodes, in an order that depends on the step.
func (r *faultRun) shuffled(s operator.Step, except ...*managedNode) []*managedNode {
	nodes := r.filter(func(n *managedNode) bool { return !slices.Contains(except, n) })
	rand.New(rand.NewPCG(uint64(s.Target), 0)).Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

// inject starts a fault at the victims. If confined is set, the fault does not affect the
// traffic among the other nodes.
func (r *faultRun) inject(s operator.Step, victims []*managedNode, confined bool) *fault {
	r.notef("fault %s at %v", s.Kind, victims)
	r.load.burst()
	r.pacer.burst()
	time.Sleep(2 * nodetest.Latency) // so that requests are in flight
	f, undo := &fault{step: s, victims: victims}, func() {}
	switch k, isCut := cuts.KindOf(s.Kind); {
	case s.Kind == operator.Starved, s.Kind == operator.StarvedAll:
		f.hits, undo = starve(victims, time.Duration(1+s.Target%4)*500*time.Millisecond)
	case slices.Contains(hostFaults, s.Kind):
		r.historyAtRisk = true
		undo = r.injectHostFault(f)
	case !slices.Contains(faultKinds(), s.Kind):
		r.t.Fatalf("unknown fault %q; use one of %v", s.Kind, newSearch().Faults)
	case isCut:
		others := r.shuffled(s, victims...)
		if i := slices.Index(others, r.contact(victims...)); i > 0 && k.One { // a single node may reach its seed
			others[0], others[i] = others[i], others[0]
		}
		f.hits, undo = r.cut(k, machinesOf(victims), machinesOf(others), confined)
	case s.Kind == hungDisk:
		r.historyAtRisk = true
		victims[0].disk().Hang()
		undo = victims[0].disk().Heal
	case s.Kind == highLatency:
		undo = setOnRoutes(r, machinesOf(victims), r.bed.Cluster.Net.SetDelay, 100*time.Millisecond, nodetest.Latency)
	default:
		f.killed = victims
		r.crash(victims...)
	}
	f.heal = sync.OnceFunc(func() {
		r.notef("heal %s", s.Kind)
		undo()
		r.pacer.burst()
	})
	r.faults = append(r.faults, f)
	if f.hits != nil && s.Has(operator.Restart) {
		r.crash(victims[0])
		r.start(victims[0])
	}
	return f
}

// starve lets the nodes run only in short slices, with the given mean pause between them.
func starve(nodes []*managedNode, pause time.Duration) (hits func() int, undo func()) {
	var all []*testnet.Starvation
	for _, n := range nodes {
		n.starvations.Add(1)
		all = append(all, n.sys.Machine.Host.Starve(pause))
	}
	hits = func() (sum int) {
		for _, s := range all {
			sum += s.Hits()
		}
		return sum
	}
	return hits, func() {
		for i, s := range all {
			s.End()
			nodes[i].starvations.Add(-1)
		}
	}
}

// cut drops traffic between two groups of machines, as package cuts does with nftables.
func (r *faultRun) cut(k cuts.Kind, a, b []string, confined bool) (hits func() int, undo func()) {
	pairs := make(map[cuts.Pair]bool)
	if len(b) > 0 {
		for _, p := range k.Pairs(a, b) {
			pairs[p] = !confined || slices.Contains(a, p.From) || slices.Contains(a, p.To)
		}
	}
	network, rng := r.bed.Cluster.Net, rand.New(rand.NewPCG(1, 1))
	filter := network.AddFilter(func(route testnet.Route, size int) bool {
		udp := route.Traffic == testnet.Packets
		return pairs[cuts.Pair{From: route.From, To: route.To}] && k.Selects(udp, size) && (k.Percent == 0 || udp && rng.IntN(100) < k.Percent)
	})
	if k.Percent == 0 {
		return filter.Hits, filter.Remove
	}
	if !confined {
		a = slices.Concat(a, b)
	}
	restore := setOnRoutes(r, a, network.SetStreamLoss, float64(k.Percent)/100, 0) // TCP turns loss into delay
	return filter.Hits, func() {
		filter.Remove()
		restore()
	}
}

// setOnRoutes changes a setting for the traffic from and to some machines, except that of
// the operator and the clients. It returns a function that restores the normal value.
func setOnRoutes[T any](r *faultRun, machines []string, set func(testnet.Route, T), value, normal T) (restore func()) {
	setAll := func(machines []string, value T) {
		for _, m := range machines {
			set(testnet.Route{From: m}, value)
			set(testnet.Route{To: m}, value)
		}
	}
	setAll(machines, value)
	setAll([]string{r.workstation.Machine.Name()}, normal)
	return func() { setAll(machines, normal) }
}

func machinesOf(nodes []*managedNode) (names []string) {
	for _, n := range nodes {
		names = append(names, n.sys.Machine.Name())
	}
	return names
}

// restart starts the nodes that a fault has killed, and ends the fault.
func (r *faultRun) restart(f *fault) {
	for _, n := range f.killed {
		r.start(n)
	}
	f.killed = nil
	f.heal()
	if finish := f.finish; finish != nil {
		f.finish = nil
		finish()
	}
}

// healAll ends all faults that need no restart.
func (r *faultRun) healAll() {
	for _, f := range r.faults {
		f.heal()
	}
}

// endFaults ends all faults. It reports those that had no effect as skipped, such as
// a cut between two nodes that had no link.
func (r *faultRun) endFaults() {
	r.healAll()
	for _, f := range r.faults {
		r.restart(f)
		if f.hits != nil && f.hits() == 0 {
			r.skip(f.step, "it had no effect")
			maps.DeleteFunc(r.pairs, func(p operator.Pair, _ int) bool { return p.Step == f.step.Name() })
		}
	}
	r.extendFaults(0)
}

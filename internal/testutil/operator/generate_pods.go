package operator

import (
	"math/rand/v2"
	"slices"
)

// The pod events. Unless a comment says otherwise, the Target of an event that acts on pods is a bit
// mask in which 1 is the oldest pod. Only Wait and Settle take time.
const (
	Crash       Procedure = "crash"     // kill the processes; their addresses stay in the seeds, and refuse connections
	RestartPods Procedure = "restart"   // restart the crashed pods with their names and addresses
	Delete      Procedure = "delete"    // send SIGTERM, and SIGKILL after 30 s; a pod stays in the seeds until it exits
	Reconcile   Procedure = "reconcile" // remove the crashed pods, and start or delete pods to match the scale
	Scale       Procedure = "scale"     // set the number of pods to Target, and reconcile
	Pause       Procedure = "pause"     // send SIGSTOP
	Resume      Procedure = "resume"    // send SIGCONT to all pods
	Partition   Procedure = "partition" // cut the pods off from the others, and from future pods
	Heal        Procedure = "heal"      // end the partition
	Lag         Procedure = "lag"       // delay later changes of the seeds by Target milliseconds
	Latency     Procedure = "latency"   // add Target milliseconds to the one-way delay between pods
	Omit        Procedure = "omit"      // drop running pods from the seeds and from the scale, which permits a split
	Wait        Procedure = "wait"      // let Target milliseconds pass
	Settle      Procedure = "settle"    // end all faults, and check the guarantees, as at the end of a plan
)

// The options of pod events. With Leader, an event also acts on the pods that lead.
const (
	Silent   Option = "silent"    // the machine dies too, so nothing answers at its address
	Reuse    Option = "reuse"     // new pods get the addresses of removed pods
	SameName Option = "same-name" // new pods get the names of removed pods
	Oldest   Option = "oldest"    // surplus pods are deleted oldest first, instead of newest first
)

var podEvents = []procedureSpec{
	{name: Crash, weight: 6, options: []Option{Leader, Silent}},
	{name: Delete, weight: 4, options: []Option{Leader}},
	{name: Scale, weight: 4, options: []Option{Reuse, SameName, Oldest}},
	{name: Pause, weight: 3, options: []Option{Leader}},
	{name: Partition, weight: 3, options: []Option{Leader}},
	{name: Settle, weight: 1},
	{name: RestartPods},
	{name: Reconcile, options: []Option{Reuse, SameName, Oldest}},
	{name: Resume},
	{name: Heal},
	{name: Lag},
	{name: Latency},
	{name: Omit, options: []Option{Leader}},
	{name: Wait},
}

const (
	allPods    = 1<<8 - 1 // a mask with room for pods that are still terminating
	maxLag     = 10_000   // milliseconds
	maxLatency = 20       // milliseconds
)

// GeneratePods returns the pod plan for a seed. Only every fourth seed can omit running pods from the seeds.
func GeneratePods(seed uint64) Plan {
	d := podDraw{rng: rand.New(rand.NewPCG(seed, 4)), omits: seed%4 == 0}
	expect := []int{1, 3, 3, 3, 3, 3, 3, 5}[d.rng.IntN(8)]
	d.plan = Plan{Expect: expect, Servers: max(expect, []int{1, 3, 3, 3, 4, 5}[d.rng.IntN(6)]), Secured: d.rng.IntN(3) == 0}
	if d.rng.IntN(2) == 0 {
		d.add(Lag, 1+d.rng.IntN(maxLag))
	}
	for range 2 + d.rng.IntN(5) {
		d.addDisruption()
		// The orchestrator usually reacts before the next disruption, and otherwise after it.
		for len(d.reactions) > 0 && d.rng.IntN(5) < 3 {
			d.addReaction()
		}
		// Replicas that heal too eagerly need time to do so, while others are paused or cut off.
		hidden := slices.Contains(d.reactions, Heal) || slices.Contains(d.reactions, Resume)
		if hidden && d.rng.IntN(3) > 0 {
			d.add(Wait, 25_000+d.rng.IntN(25_000))
		}
	}
	if d.rng.IntN(3) == 0 {
		d.plan.Steps = slices.Insert(d.plan.Steps, 0, Step{Procedure: Latency, Target: 1 + d.rng.IntN(maxLatency)})
	}
	return d.plan
}

// A podDraw is the state of one call of GeneratePods.
type podDraw struct {
	rng       *rand.Rand
	omits     bool
	plan      Plan
	reactions []Procedure // events that end a disruption, and have yet to be added
}

func (d *podDraw) add(name Procedure, target int) {
	spec := where(podEvents, func(spec procedureSpec) bool { return spec.name == name })[0]
	d.plan.Steps = append(d.plan.Steps, Step{Procedure: name, Target: target, Options: drawOptions(d.rng, spec)})
}

// addWait adds a wait that is as likely to fall within a handover as to outlast a lease.
func (d *podDraw) addWait() {
	longest := []int{0, 500, 6_000, 6_000, 20_000, 45_000}[d.rng.IntN(6)]
	if longest > 0 {
		d.add(Wait, 1+d.rng.IntN(longest))
	}
}

func (d *podDraw) addDisruption() {
	var weighted []Procedure
	for _, spec := range podEvents {
		for range spec.weight {
			weighted = append(weighted, spec.name)
		}
	}
	name := weighted[d.rng.IntN(len(weighted))]
	pods := 1 + d.rng.IntN(1<<MaxServers-1)
	switch name {
	case Crash:
		d.add(name, pods)
		d.reactions = append(d.reactions, []Procedure{RestartPods, Reconcile}[d.rng.IntN(2)])
	case Delete:
		d.add(name, []int{pods, allPods}[d.rng.IntN(2)])
		d.reactions = append(d.reactions, Reconcile)
	case Scale:
		d.add(name, d.rng.IntN(MaxServers+1))
	case Pause, Partition:
		d.add(name, pods)
		if d.omits {
			d.add(Omit, pods)
			d.add(Reconcile, 0)
		}
		d.reactions = append(d.reactions, map[Procedure]Procedure{Pause: Resume, Partition: Heal}[name])
	default:
		d.add(name, 0)
	}
	d.addWait()
}

func (d *podDraw) addReaction() {
	last := len(d.reactions) - 1
	i := d.rng.IntN(last + 1)
	d.add(d.reactions[i], 0)
	d.reactions[i] = d.reactions[last]
	d.reactions = d.reactions[:last]
	d.addWait()
}

package plans

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const (
	// healTimeout is how long after the last event the replicas may take to be healthy. Two groups that have never
	// met may find each other only when they resolve their seed again, after a minute. The old leader's lease must then expire.
	healTimeout = 90 * time.Second
	// healthyTime is how long they must then stay healthy.
	healthyTime = 5 * time.Second
)

// A podSweep is a plan with one wait, whose length in milliseconds varies.
type podSweep struct {
	plan        string
	short, full []int
}

// podSweeps are the pod plans that the gate runs.
var podSweeps = map[string]podSweep{
	"a rollout":            {"secured servers=3 agents=0 expect=3 scale:4 wait:%d scale:3+oldest", []int{3000}, []int{0, 500, 3000}},
	"two of three restart": {"open servers=3 agents=0 expect=3 crash:3 wait:%d restart", []int{0, 10000}, []int{0, 500, 2000, 5000, 10000, 30000}},
	"two of three are replaced": {
		"secured servers=3 agents=0 expect=3 lag:3000 crash:3+silent wait:%d reconcile+reuse",
		[]int{2000}, []int{0, 2000, 10000, 30000},
	},
	"a paused leader outlives the others": {
		"open servers=3 agents=0 expect=3 pause:0+leader wait:1000 delete:7 reconcile wait:%d resume",
		[]int{10000}, []int{2000, 10000, 25000},
	},
	"a cut-off pod outlives a crash": {
		"open servers=3 agents=0 expect=3 partition:1 crash:2 restart wait:%d heal",
		[]int{45000}, []int{10000, 25000, 45000},
	},
	"a crash during a promotion": {
		"open servers=5 agents=0 expect=5 lag:8494 crash:28+silent wait:3687 restart wait:19420 pause:17+leader omit:17 reconcile+same-name+oldest wait:16774 resume wait:%d crash:24+silent",
		[]int{1055}, []int{500, 1055, 2000, 3000},
	},
	"one old pod returns": {
		"open servers=3 agents=0 expect=3 partition:7 omit:7 reconcile wait:20000 crash:3+silent reconcile wait:%d heal",
		[]int{0, 10000}, []int{0, 2000, 5000, 10000, 30000},
	},
	"all old pods return": {
		"open servers=3 agents=0 expect=3 partition:7 omit:7 reconcile wait:%d heal",
		[]int{20000}, []int{2000, 4000, 6000, 10000, 20000, 60000},
	},
	"all pods are deleted": {
		"open servers=3 agents=0 expect=3 latency:20 delete:7 wait:%d reconcile",
		[]int{3800, 3900, 4000}, []int{0, 2000, 3700, 3800, 3850, 3900, 3950, 4000, 4100, 4300, 5000, 8000},
	},
}

func TestPodPlans(t *testing.T) {
	t.Parallel()
	check := func(name string, plan operator.Plan) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			t.Log(plan)
			checkPlan(t, plan, runPodPlan)
		})
	}
	switch {
	case *operatorPlan != "":
		checkPlan(t, parsePlan(t, *operatorPlan), runPodPlan)
	case *operatorSeeds != "":
		first, last := parseSeeds(t)
		for seed := first; seed <= last; seed++ {
			check(fmt.Sprint("seed-", seed), operator.GeneratePods(seed))
		}
	default:
		for name, sweep := range podSweeps {
			for _, wait := range tier.Short(sweep.short, sweep.full) {
				check(fmt.Sprintf("%s/%dms", name, wait), parsePlan(t, fmt.Sprintf(sweep.plan, wait)))
			}
		}
	}
}

// TestPodSearch runs the pod plans of consecutive seeds.
func TestPodSearch(t *testing.T) {
	first := firstSearchSeed(t)
	seed := first
	for end := time.Now().Add(*searchTime); time.Now().Before(end); seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) { checkPlan(t, operator.GeneratePods(seed), runPodPlan) })
	}
	fmt.Printf("ran the pod plans of seeds %d-%d\n", first, seed-1) // also without -v
}

// A podRun is one execution of a pod plan, in which the test is the orchestrator. Only the
// test's goroutine uses it, except for the oracle and the logs.
type podRun struct {
	*operatorRun
	history   *operator.PodOracle
	net       *testnet.Network
	seeds     *testnet.Service
	authority string // path of the CA; empty unless the plan is secured

	scale     int
	pods      []*pod // oldest first
	freeHosts []*testnet.Host
	freeNames []string
	replicas  []*replica // all that were started
}

// runPodPlan is like runPlan, for a pod plan.
func runPodPlan(t *testing.T, plan operator.Plan) *operatorRun {
	if plan.Expect == 0 {
		t.Fatalf("plan %q: a pod plan needs expect=N before its steps", plan)
	}
	r := &podRun{history: new(operator.PodOracle), scale: plan.Servers}
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		r.operatorRun = newOperatorRun(t, c, plan)
		r.counts, r.net, r.seeds = r.history.Counts, c.Net, c.Net.Service(seedsName)
		if plan.Secured {
			r.authority = writeAuthority(t)
		}
		defer r.destroy()
		r.execute(r.script)
	})
	return r.operatorRun
}

func (r *podRun) script() {
	r.settle()
	for _, step := range r.plan.Steps {
		r.reached++
		r.notef("STEP %d: %v", r.reached, step)
		r.apply(step)
		r.checkSafety()
	}
	r.settle()
}

func (r *podRun) check(v *operator.Violation) {
	if v != nil {
		r.failf(v.Rule, "%s", v.Detail)
	}
}

func (r *podRun) checkSafety() {
	r.check(r.history.Violation())
	for _, p := range r.pods {
		if !p.crashed && !p.deleted() && !p.replica.running() {
			r.failf(operator.NoRecovery, "%s has exited: %v", p.replica.id, p.replica.Wait())
		}
	}
}

// settle ends all faults, provides enough replicas, and checks that they heal and have lost nothing silently.
func (r *podRun) settle() {
	r.endFaults()
	lastEvent := time.Now()
	for healthySince := lastEvent; time.Since(healthySince) < healthyTime; {
		nodetest.Settle(500 * time.Millisecond)
		r.checkSafety()
		v := r.checkHealth()
		if v == nil {
			continue
		}
		healthySince = time.Now()
		if time.Since(lastEvent) >= healTimeout {
			r.failf(v.Rule, "%v after the last event, %s", time.Since(lastEvent), v.Detail)
		}
	}
	r.notef("healthy after %v", time.Since(lastEvent)-healthyTime)
	for _, p := range r.pods {
		start := time.Now()
		stored, err := p.replica.readKeys(r.t.Context(), podKeys)
		if err != nil {
			r.failf(operator.Unavailable, "read at %s: %v", p.replica.id, err)
		}
		r.check(r.history.CheckStored(r.running(), start, stored))
	}
	r.history.Converged()
}

func (r *podRun) checkHealth() *operator.Violation {
	r.collect()
	for _, p := range r.pods {
		if p.deleted() {
			return operator.Violationf(operator.NoRecovery, "%s is still stopping", p.replica.id)
		}
		if reasons := p.replica.notReady(); len(reasons) > 0 {
			return operator.Violationf(operator.NoRecovery, "%s is not ready: %q", p.replica.id, reasons)
		}
		// A pod that was cut off can still be ready before it has found the others.
		if _, err := p.replica.readKeys(r.t.Context(), "unused/"); err != nil {
			return operator.Violationf(operator.NoRecovery, "%s cannot read: %v", p.replica.id, err)
		}
	}
	return r.history.CheckLeader(r.running(), time.Now().Add(-2*writeInterval))
}

// running returns the IDs of the running replicas.
func (r *podRun) running() (ids []string) {
	for _, replica := range r.replicas {
		if replica.running() {
			ids = append(ids, replica.id)
		}
	}
	return ids
}

// selected returns the pods that a step acts on.
func (r *podRun) selected(step operator.Step) (pods []*pod) {
	leaders := r.history.Leaders()
	var ids []string
	for i, p := range r.pods {
		leads := slices.ContainsFunc(leaders, func(t operator.Term) bool { return t.Process == p.replica.id })
		if step.Target>>i&1 == 1 || leads && step.Has(operator.Leader) {
			pods = append(pods, p)
			ids = append(ids, p.replica.id)
		}
	}
	r.notef("%s %v", step.Procedure, ids)
	return pods
}

//go:build linux

package plans

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// fixedPlans are the plans that the gate runs, besides commandPlans. Keep them short, because it also
// runs them under the race detector.
var fixedPlans = map[string]string{
	"discovery": "secured servers=3 agents=2 zones=3 nat=1 workloads=services,holds,subnets " +
		"fault/split+leader+overlap wipe:1+hurry fault/kill:1+agent fault/cut+leader+forever",
	"follower without a link to its leader": "open servers=3 agents=0 workloads=cas,lock fault/no-tcp-pair+leader+forever",
	"starved nodes": "open servers=3 agents=2 workloads=set,cas " +
		"fault/starved-all:3 fault/starved:2+agent+restart fault/starved:1+leader+forever",
	"endpoints in a partition": "open servers=3 agents=0 workloads=http-keys,consul-keys,etcd-keys,redis-keys,redis-strong-keys,leaders,cron-jobs " +
		"fault/cut:2+leader+overlap undo/consul-keys:1+whole",
	"hosts with a failed agent and a low disk": "open servers=1 agents=2 workloads=dns,files,owners,keys " +
		"fault/kill+agent+long fault/low-disk+agent+overlap push+staged",
	"a rarely checked service in a stage":  "open servers=1 agents=1 workloads=files push+staged+broken+slow",
	"a restart in a stage":                 "open servers=1 agents=1 workloads=files push+staged+slow",
	"a drained host in a stage":            "open servers=1 agents=1 workloads=files push+staged+drained",
	"a stage after hosts have left":        "open servers=1 agents=1 workloads=files fault/come-and-go push+staged",
	"a new host after a rejected push":     "open servers=1 agents=1 workloads=files push+rejected grow+agent",
	"a missed push before a rejected one":  "open servers=1 agents=1 workloads=files fault/cut+agent+overlap+long push+rejected",
	"a stage after a restored keyspace":    "open servers=1 agents=1 workloads=files push remove/files push+staged",
	"flags in an undo of all keys":         "open servers=2 agents=0 workloads=files,consul-prefix fault/loss-10 fault/seed-only backup mistake/consul-prefix push:3 undo/consul-prefix+whole",
	"flags in an undo beside a mute node":  "open servers=3 agents=0 workloads=consul-prefix fault/one-mute:4+overlap undo/consul-prefix",
	"maps on a revoked node":               "secured servers=1 agents=1 workloads=watched-maps revoke+agent",
	"too many voters for starved servers":  "open servers=3 agents=0 fault/starved-all:9+overlap set-voters",
	"a boot after a refused push":          "open servers=1 agents=0 workloads=files reboot+unloadable",
	"a boot after a missed push":           "open servers=1 agents=1 workloads=files reboot+agent+lagging+unloadable reboot+agent+lagging",
	"a boot into an untried push":          "open servers=1 agents=1 workloads=files reboot+lagging+unloadable+whole",
	"pushes across change-overs":           "open servers=1 agents=1 workloads=files push+change-over push+staged+unloadable+change-over",
	"drain a host with a full disk":        "open servers=1 agents=1 workloads=dns drain+agent+restart",
	"a stop on a hung disk":                "open servers=1 agents=0 fault/hung-disk:8+overlap upgrade",
	"DNS on a full and a hung disk":        "open servers=1 agents=1 workloads=dns,keys,sets,batches fault/full-disk+agent+restart+long fault/hung-disk+agent+long",
	"restarts without space or memory":     "open servers=1 agents=1 workloads=dns fault/low-disk+agent+restart fault/memory-limit+agent+restart",
	"DNS beside a refused clock":           "open servers=1 agents=2 workloads=dns fault/wrong-clock+agent+restart+long",
	"DNS beside a restart without TCP":     "open servers=2 agents=1 workloads=dns fault/no-tcp-one+restart+long",
	"a restart in an MTU black hole":       "open servers=1 agents=1 fault/black-hole:9+restart",
	"a Consul bridge beside faults":        "open servers=1 agents=1 workloads=bridge fault/kill+agent+long fault/full-disk+agent+restart fault/cut+agent+overlap",
	"ephemeral keys after a clock step":    "open servers=1 agents=1 workloads=owner fault/wrong-clock:7+agent+long",
	"strong puts at a wiped server":        "open servers=3 agents=0 workloads=strong-set wipe+leftover+no-join",
	"strong reads at a wiped server":       "open servers=3 agents=0 workloads=cas wipe+kill+leftover+no-join wipe:1+kill+leftover+no-join",
	"an undo after a partition":            "open servers=1 agents=3 workloads=keys,counters undo/keys+split undo/counters:1+split",
	"an undo after a partition of a pair":  "open servers=1 agents=1 workloads=keys undo/keys+split",
	"a rollback across a removal":          "open servers=1 agents=0 workloads=strong-keys backup remove/strong-keys+busy rollback/strong-keys",
	"a late setting of a removed keyspace": "open servers=3 agents=0 workloads=sets,limits fault/black-hole+overlap+long remove/sets:2",
	"SET NX keys of a removed keyspace":    "open servers=1 agents=1 workloads=redis-locks remove/redis-locks",
	"a leader during a removal":            "open servers=1 agents=1 workloads=leaders remove/leaders+busy",
	"a removal with an unknown outcome":    "secured servers=3 agents=2 workloads=pools,ttl,subnets fault/kill:6+overlap+long fault/hung-disk:1+restart+overlap+long remove/pools:4+busy",
	"a rollback by a lone wrong clock":     "open servers=1 agents=0 workloads=etcd-keys fault/wrong-clock+overlap rollback/etcd-keys",
	"a rollback to a fast clock's time":    "open servers=1 agents=0 workloads=etcd-keys fault/wrong-clock+overlap backup upgrade rollback/etcd-keys",
	"a removal by a fast clock":            "open servers=1 agents=1 workloads=redis-strong-keys fault/wrong-clock+overlap remove/redis-strong-keys",
	"a leader removed by a fast clock":     "open servers=1 agents=0 workloads=leaders fault/wrong-clock+overlap remove/leaders",
	"a removal after a slow clock":         "open servers=1 agents=1 workloads=consul-keys fault/wrong-clock:2+overlap remove/consul-keys+busy",
	"a removal beside a writer":            "open servers=1 agents=1 workloads=keys,limits remove/keys+busy",
	"a removal beside a cut-off node":      "open servers=1 agents=1 workloads=keys fault/cut+agent+overlap+long remove/keys",
	"advice to move a Consul prefix back":  "open servers=1 agents=1 workloads=consul-prefix remove/consul-prefix move-prefix:1+busy",
	"a move back beside a failed replica":  "open servers=1 agents=1 workloads=consul-prefix fault/cut+agent+overlap+long move-prefix",
	"settings of a keyspace without keys":  "open servers=1 agents=1 workloads=limits restore-keys/limits+overwrite+missing",
	"a counter whose writer is cut off":    "open servers=1 agents=1 workloads=counters backup fault/cut:4+agent+overlap restore-keys/counters",
	"a restore after a prefix has moved":   "open servers=1 agents=1 workloads=consul-prefix backup move-prefix restore-keys/consul-prefix+missing",
	"a backup of a stale copy":             "open servers=1 agents=1 workloads=consul-prefix move-prefix backup move-prefix restore-keys/consul-prefix+exact",
	"an undo across a move":                "open servers=1 agents=1 workloads=consul-prefix backup mistake/consul-prefix move-prefix undo/consul-prefix",
	"an undo across an empty move":         "open servers=1 agents=1 workloads=consul-prefix move-prefix backup mistake/consul-prefix move-prefix undo/consul-prefix",
	"a rollback across a move":             "open servers=1 agents=1 workloads=consul-prefix move-prefix backup mistake/consul-prefix move-prefix rollback/consul-prefix",
	"an import after a move back":          "open servers=1 agents=1 workloads=consul-prefix backup move-prefix import/consul-prefix+exact",
	"an import of an empty prefix":         "open servers=1 agents=0 workloads=consul-prefix,etcd-keys remove/consul-prefix mistake/consul-prefix backup fault/full-disk import/consul-prefix+exact",
	"the flags of a moved Consul prefix":   "open servers=1 agents=1 workloads=consul-prefix undo/consul-prefix+overwrite",
	"a Consul prefix after a removal":      "open servers=1 agents=1 workloads=consul-keys,consul-prefix remove/consul-keys+busy",
	"a Consul prefix in a new cluster":     "open servers=1 agents=1 workloads=consul-prefix restore",
	"erasing beside an incomplete log":     "open servers=3 agents=0 workloads=leaders wipe-log:2+kill erase/leaders",
	"erasing the copy of a Consul prefix":  "open servers=1 agents=0 workloads=consul-prefix remove/consul-prefix erase/consul-prefix",
	"the quota of a node without peers":    "open servers=1 agents=0 workloads=bounded-counters upgrade readdress",
	"a stop notice from an old address":    "open servers=1 agents=1 readdress fault/one-way-halves+long",
	"repairs beside pushes and locks":      "open servers=1 agents=1 workloads=files,redis-locks undo/files restore-keys/redis-locks+overwrite",
	"fewer voters after a crash":           "open servers=3 agents=0 drop-voters drop-voters:1 drop-voters:2",
	"a client at a cut-off node":           "open servers=1 agents=1 fail-over+agent",
	"a hold that ends in a freeze":         "open servers=1 agents=1 freeze+agent",
	"a token command on a full disk":       "secured servers=1 agents=0 rotate-token+full-disk",
	"a token command at a cut-off server":  "secured servers=2 agents=0 rotate-token+lagging",
	"an old node after a restore":          "secured servers=1 agents=2 workloads=keys,counters,sets old-node",
	"maps in a partition":                  "secured servers=1 agents=1 workloads=watched-maps,keys,strong-keys fault/cut+agent+long remove/keys",
	"a relay that leaves after a fault":    "open servers=3 agents=0 fault/bridge+restart+long rename:4+leader+zoned+hurry",
	"an element that two nodes share":      "open servers=1 agents=1 workloads=shared-elements upgrade reload:1 grow:1+agent leave:1+agent",
}

// TestFaultPlans is not parallel, because it counts the goroutines of the process.
func TestFaultPlans(t *testing.T) {
	switch {
	case *operatorPlan != "":
		checkPlan(t, parsePlan(t, *operatorPlan), runFaultPlan)
	case *operatorSeeds != "":
		first, last := parseSeeds(t)
		checkFaultSeeds(t, first, last)
	default:
		for name, plan := range fixedPlans {
			t.Run(name, func(t *testing.T) { checkPlan(t, parsePlan(t, plan), runFaultPlan) })
		}
	}
}

func TestResourcesLevelOffUnderChurn(t *testing.T) {
	if tier.Race {
		t.Skip("too slow under the race detector")
	}
	checkPlan(t, parsePlan(t, "open servers=1 agents=2 soak"), runFaultPlan)
}

func checkFaultSeeds(t *testing.T, first, last uint64) {
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			plan := operator.GenerateFaults(seed, virtualWorkloads(), faultKinds())
			t.Log(plan)
			checkPlan(t, plan, runFaultPlan)
		})
	}
}

// A faultRun is one execution of a fault plan. Only the test's goroutine uses it.
type faultRun struct {
	*operatorRun
	dir       string         // for the histories, and the files of the operator and the hosts
	jobs      []*workloadJob // one for each workload
	served    []*managedNode // the nodes that have the workloads' clients
	pacer     pacer
	faults    []*fault       // all that were injected
	rounds    []*doctorRound // not checked yet
	nextChurn time.Time      // when the next agent is replaced
	lasting   *fault         // the fault that endLastingFault must end, or nil

	features            []*feature
	hosts               map[*managedNode]*host
	services            map[*managedNode]services
	serial              int // of the features' latest write
	lastFailedWrite     time.Time
	copied              operator.Values // the values that are also in another keyspace, where erasing spares them
	unverified          []operator.Step // the steps that the next check of the features judges
	saved               *savePoint      // nil if there is none, or the history no longer reaches it
	mistake             *mistake        // nil if there is none to undo
	removed             string          // the keyspace that is removed and not restored yet, if any
	historyAtRisk       bool            // the history may have a gap after the save point
	clockWasWrong       bool
	markedAhead         bool // mark has read a clock that was ahead
	crashedOnFaultyDisk bool
}

// runFaultPlan is like runPlan, for a fault plan.
func runFaultPlan(t *testing.T, plan operator.Plan) *operatorRun {
	dir, err := os.MkdirTemp("", "meshkv-files-") // t.TempDir may contain a comma, which separates --service-files
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	r := &faultRun{dir: dir, hosts: make(map[*managedNode]*host), services: make(map[*managedNode]services)}
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		r.operatorRun = newOperatorRun(t, c, plan)
		r.onAddNode, r.pairs = r.equip, make(operator.Coverage)
		r.workstation.Machine.Disk.Mount(r.dir)
		r.execute(r.script)
	})
	if r.violation == nil { // outside the bubble, because the checkers' time limits are real
		if r.violation = r.checkHistories(t); r.violation != nil {
			r.notef("VIOLATION %v", r.violation)
		}
	}
	return r.operatorRun
}

func (r *faultRun) script() {
	defer r.closeHistories()
	defer r.awaitDoctors()
	defer r.stopHosts()
	defer r.healAll()
	r.selectFeatures()
	r.prepare()
	if r.plan.Churn || r.plan.Soak {
		// An agent that created the keyspace with its last write could be destroyed before any
		// initial sync completes. The other replicas would then wait for it until it is reaped.
		r.must(r.nodes[0], "keyspace", "create", churnSpace)
	}
	r.startFeatures()
	r.startWorkloads()
	var forever []operator.Step
	for _, step := range r.plan.Steps {
		r.beginStep(step)
		if step.Has(operator.Forever) {
			forever = append(forever, step)
		} else {
			r.takeStep(step)
		}
		r.pass(time.Second)
	}

	r.endLastingFault()
	core := r.injectForever(forever)
	time.Sleep(2 * time.Second)
	r.stopWorkloads()
	r.load.stop()
	if len(core) < len(r.nodes) {
		r.checkCore(core)
	}
	r.checkDoctors()
	r.endFaults()
	if r.plan.Soak {
		r.soak()
	}

	r.settle()
	r.checkConverged(operator.Diverged, time.Minute, r.nodes)
	for _, n := range r.readers() {
		r.checkData(n)
		r.checkLocalReplicas(n)
	}
	r.verifyFeatures()
	r.checkFeaturesWork()
	r.finishWorkloads()
}

// pass lets d pass, during which the plan's churn continues.
func (r *faultRun) pass(d time.Duration) {
	end := time.Now().Add(d)
	for r.plan.Churn && r.nextChurn.Before(end) {
		time.Sleep(time.Until(r.nextChurn))
		r.replaceAgent()
	}
	time.Sleep(time.Until(end))
}

//go:build linux || darwin

package files

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var faultRuns = flag.Int("fault-runs", tier.Size(3, 200), "number of seeds of TestFaults")

// TestFaults runs two pushers under partitions, and kills pushers, nodes and sync processes.
// Every directory must always hold one whole push, all must agree after the faults end, and
// the storage must level off.
func TestFaults(t *testing.T) {
	first := tier.Seed(t)
	for i := range uint64(tier.Short(2, *faultRuns)) {
		t.Run(fmt.Sprint(first+i), func(t *testing.T) {
			runFleet(t, 4, func(t *testing.T, f *fleet) {
				r := &faultRun{fleet: f, rand: rand.New(rand.NewPCG(first+i, 0))}
				r.begin()
				for range 40 {
					r.injectFault()
					nodetest.Settle(time.Duration(r.rand.ExpFloat64() * float64(2*time.Second)))
				}
				r.heal()
				r.checkAgreement()
				r.checkStorage()
			})
		})
	}
}

type faultRun struct {
	*fleet
	rand    *rand.Rand
	pushers [2]*pushJob // at the first and the last node
	pushed  sync.Map    // version -> tree
	version int
}

// next returns new files, which share some contents with earlier ones.
func (r *faultRun) next(verdict string) tree {
	r.version++
	version := fmt.Sprint(r.version)
	files := tree{"version": version, "verdict": verdict, "constant": "shared"}
	for _, names := range [][]string{{"a", "a/b", "a/b/c"}, {"d/e", "d/f"}, {"g"}} {
		if i := r.rand.IntN(len(names) + 1); i < len(names) {
			files[names[i]] = fmt.Sprint("content ", r.rand.IntN(4))
		}
	}
	r.pushed.Store(version, files)
	return files
}

func (r *faultRun) begin() {
	r.retention = plan.Retention{Pushes: 2, Grace: 10 * time.Second}
	r.addHosts(r.agents...)
	r.push(r.agents[0], r.next("works"))
	for _, h := range r.hosts {
		h.kill()
		h.onStep = func() {
			got := readTree(h.dir)
			if want, ok := r.pushed.Load(got["version"]); !ok || !maps.Equal(got, want.(tree)) || got["verdict"] == "fail check" {
				r.t.Errorf("%s has %v, which is not a whole, checked push", h.Name(), got)
			}
		}
		h.start()
	}
}

func (r *faultRun) injectFault() {
	h := r.hosts[r.rand.IntN(len(r.hosts))]
	switch n := r.rand.IntN(12); {
	case n < 5:
		i := r.rand.IntN(2)
		if r.pushers[i] != nil {
			r.pushers[i].kill()
		}
		verdict := []string{"works", "works", "works", "fail check", "fail reload"}[r.rand.IntN(5)]
		files, stages := r.next(verdict), []string{"", "1,50%,100%"}[r.rand.IntN(2)]
		killAfter := time.Duration(r.rand.IntN(300)) * time.Millisecond >> r.rand.IntN(8)
		if m := r.agents[i*(len(r.agents)-1)]; m.Running() {
			r.pushers[i] = r.startPush(m, files, stages, pushOptions{})
			if n == 0 {
				time.Sleep(killAfter)
				r.pushers[i].kill()
			}
		}
	case n == 5:
		var side []string
		for _, i := range r.rand.Perm(len(r.agents))[:1+r.rand.IntN(2)] {
			side = append(side, r.agents[i].Name())
		}
		r.Net.Heal()
		r.Net.Partition(side)
	case n == 6:
		r.Net.Heal()
	case n == 7 && h.Running():
		h.Crash()
	case n == 8:
		h.kill()
	case n == 9:
		h.crashIn.Store(1 + r.rand.Int64N(50))
	default:
		r.restart()
	}
}

// restart starts the nodes and the sync processes that have died.
func (r *faultRun) restart() {
	for _, h := range r.hosts {
		if !h.Running() {
			h.Start()
		}
		if wait.Closed(h.exited) {
			h.start()
		}
	}
}

func (r *faultRun) heal() {
	r.Net.Heal()
	for _, h := range r.hosts {
		h.crashIn.Store(0)
	}
	nodetest.Settle(0)
	r.restart()
	for _, j := range r.pushers {
		if j != nil {
			r.t.Log("last push:", j.wait())
		}
	}
	nodetest.Settle(Lease)
	nodetest.AwaitConverged(r.t, site.Keyspace, r.agents...)
}

// checkAgreement requires every host to run the current push. If that push is broken, the hosts
// keep what they have, and must agree on the next one.
func (r *faultRun) checkAgreement() {
	store := r.store(r.agents[0])
	var want tree
	nodetest.AwaitNil(r.t, func() error {
		snap, err := store.Snapshot(r.t.Context())
		if err != nil {
			return err
		}
		current, _ := snap.Pushes.Current()
		content, _, err := store.Load(r.t.Context(), current.ID)
		if err != nil {
			return err
		}
		version, _ := content.index.Find("version")
		files, _ := r.pushed.Load(string(content.chunks.Join(version.Chunks)))
		want = files.(tree)
		return nil
	})
	if want["verdict"] != "works" {
		nodetest.AwaitNil(r.t, func() error {
			for _, h := range r.hosts {
				if got := readTree(h.dir); got["verdict"] != "works" || !maps.Equal(got, h.serving()) {
					return fmt.Errorf("%s has %v and serves %v", h.Name(), got, h.serving())
				}
			}
			return nil
		})
		want = r.next("works")
		r.push(r.agents[0], want)
	}
	r.await(want, r.hosts...)
	for _, h := range r.hosts {
		h.kill()
		if slices.ContainsFunc(h.loaded, func(files tree) bool {
			pushed, ok := r.pushed.Load(files["version"])
			return !ok || !maps.Equal(files, pushed.(tree))
		}) {
			r.t.Errorf("the service of %s has loaded a partial push: %v", h.Name(), h.loaded)
		}
		h.start()
	}
}

// checkStorage requires that only the retained pushes remain, however many came before.
func (r *faultRun) checkStorage() {
	for range r.retention.Pushes + 2 {
		nodetest.Settle(r.retention.Grace + time.Second)
		r.push(r.agents[0], r.next("works"))
	}
	nodetest.AwaitConverged(r.t, site.Keyspace, r.agents...)
	info, err := r.store(r.agents[1]).ks.Info(r.t.Context())
	must(r.t, err)
	// A push has a record, an index, a version and up to three other chunks of its own.
	if limit := (r.retention.Pushes+1)*6 + 2 + 2*len(r.hosts); info.Keys > limit {
		r.t.Errorf("the keyspace has %d keys after %d pushes, want at most %d", info.Keys, r.version, limit)
	}
	for _, h := range r.hosts {
		if trees, _ := os.ReadDir(filepath.Join(h.dir, plan.StateDir, "trees")); len(trees) != 1 {
			r.t.Errorf("%s has the trees %v", h.Name(), trees)
		}
	}
}

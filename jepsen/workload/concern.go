//go:build linux

package workload

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// concern returns a workload that checks write concerns: an acknowledged write survives
// every fault that its Acks and Durable options promise to survive.
func concern() Workload {
	return Workload{
		Name:  "concern",
		About: "a write acknowledged by a majority survives the loss of any minority's disks; use it with wipe",
		Run: func(ctx context.Context, s *Site) error {
			var names atomic.Int64
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				options := client.PutOptions{Durable: rng.IntN(4) > 0, Acks: client.AckPolicy(rng.IntN(2+len(s.Nodes)) - 2)}
				if rng.IntN(2) == 0 {
					options.Acks = client.AcksQuorum
				}
				// Use a short timeout, so that a write that needs more replicas than
				// are reachable does not keep the client from trying weaker concerns.
				ctx, cancel := context.WithTimeout(ctx, roamTimeout)
				defer cancel()
				prefix := concernPrefix(&options)
				name := fmt.Sprint(names.Add(1))
				seen, o := s.putKey(ctx, id, at, prefix, item{Name: name, Volatile: !s.survivesFaults(&options)}, &options)
				if o == history.OK && rng.IntN(5) == 0 {
					s.deleteKey(ctx, id, at, prefix, item{Name: name, Seen: true}, seen)
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			s.EachNode(ctx, func(ctx context.Context, at Node) {
				for acks := client.AcksAll; int(acks) < len(s.Nodes); acks++ {
					for _, durable := range []bool{false, true} {
						s.listKeys(ctx, at, concernPrefix(&client.PutOptions{Durable: durable, Acks: acks}))
					}
				}
			})
			return nil
		},
		Check: checkConcern,
	}
}

// concernPrefix returns the key prefix for writes with the same write concern.
func concernPrefix(o *client.PutOptions) string {
	if o.Durable {
		return fmt.Sprintf("%v-fsynced/", o.Acks)
	}
	return fmt.Sprintf("%v-applied/", o.Acks)
}

// survivesFaults reports whether a write acknowledged with these options must survive
// all faults of the run.
func (s *Site) survivesFaults(o *client.PutOptions) bool {
	majority := o.Acks.Need(len(s.Nodes)) > len(s.Nodes)/2
	if o.Durable {
		return majority || s.disksSurvive()
	}
	// A write that is only in memory dies with its process. It is safe on a majority
	// only if no fault other than wipe kills processes, because wipe kills a minority
	// and waits until those nodes have caught up.
	return majority && s.onlyFaults("wipe", "pause", "pause-minority", "cut", "split")
}

// checkConcern is checkInventory plus the acknowledgment latency of each write concern.
func checkConcern(ops []history.Op) check.Verdict {
	v := checkInventory(ops)
	took, attempts := make(map[string][]time.Duration), make(map[string]int)
	for _, o := range ops {
		if o.Name != addOp {
			continue
		}
		if attempts[o.Key]++; o.Outcome == history.OK {
			took[o.Key] = append(took[o.Key], o.End-o.Begin)
		}
	}
	for _, prefix := range slices.Sorted(maps.Keys(took)) {
		all := took[prefix]
		slices.Sort(all)
		v.Note("%s %d of %d acknowledged; latency p50 %v, p99 %v, max %v", prefix, len(all), attempts[prefix],
			all[len(all)/2].Round(10*time.Microsecond), all[len(all)*99/100].Round(10*time.Microsecond), all[len(all)-1].Round(10*time.Microsecond))
	}
	return v
}

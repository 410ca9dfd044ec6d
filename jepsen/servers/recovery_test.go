//go:build linux && integration

package servers

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/job"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// puts returns a workload that writes unique values to 50 keys.
func puts() workload.Workload {
	return workload.Workload{Name: "puts", Strong: true, Run: func(ctx context.Context, s *workload.Site) error {
		written := make([]int, len(s.Nodes))
		s.EachClient(ctx, func(ctx context.Context, id int, at workload.Node, rng *rand.Rand) {
			written[id]++
			s.Write(ctx, id, at, check.Changes{fmt.Sprintf("k/%d", rng.IntN(50)): fmt.Sprintf("%d.%d", id, written[id])})
		})
		return nil
	}}
}

// While clients write, two of three voters are killed permanently. Recovery is refused
// while a majority is alive. Afterward it rebuilds the keyspace from the surviving
// voter: writes resume, the survivor's data is intact, and no revision is reused. This
// is a long test because it waits until the killed voters are declared dead.
func TestRecoverUnderLoad(t *testing.T) {
	tier.RequireLong(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := newCluster(t, 5, true)
	startWithKeyspace(t, ctx, c, 3)
	j := job.Of(t, ctx, c, keyspace, puts())
	j.Progress(100)
	voters := voterNames(strongInfo(t, ctx, c))
	byName := make(map[string]*lab.Node)
	for _, n := range c.Nodes {
		byName[n.Name] = n
	}
	survivor := byName[voters[0]]
	at := clientOf(t, ctx, survivor)
	if _, err := at.RecoverKeyspace(ctx, keyspace, survivor.Name); !errors.Is(err, client.ErrConflict) {
		t.Fatalf("recovery while all voters are alive: got %v, want ErrConflict", err)
	}
	j.Progress(20)
	for _, name := range voters[1:] {
		if err := byName[name].Kill(); err != nil {
			t.Fatal(err)
		}
	}
	killed := j.Now()
	had, err := at.StrongInfo(ctx, keyspace) // reports the survivor's local replica
	if err != nil {
		t.Fatal(err)
	}
	recoverKeyspace := func(name string) {
		t.Helper()
		if err := c.Await(ctx, []*lab.Node{survivor}, 2*time.Minute, "recover "+name, func(*lab.Node) (bool, error) {
			report, err := at.RecoverKeyspace(ctx, name, survivor.Name)
			if err == nil {
				t.Logf("recovered %s: %+v", name, report)
			}
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
	}
	system, err := at.StrongInfo(ctx, "_system")
	alive := 0
	for _, v := range system.Voters {
		if byName[v.Server].Pid() != 0 {
			alive++
		}
	}
	t.Logf("_system: %d of %d voters are left, %v", alive, len(system.Voters), err)
	if 2*alive <= len(system.Voters) {
		recoverKeyspace("_system")
	}
	recoverKeyspace(keyspace)
	j.Progress(50)
	j.Stop()

	newest, highest := make(map[string]uint64), uint64(0) // last acknowledged revision before the kill, per key and overall
	for _, o := range j.Ops() {
		var r check.Revision
		if err := o.Decode(nil, &r); err != nil {
			t.Fatal(err)
		}
		if o.Outcome != history.OK || o.End > killed {
			continue
		}
		highest = max(highest, r.Number)
		for key := range r.Changes {
			newest[key] = max(newest[key], r.Number)
		}
	}
	ks, err := at.Strong(ctx, keyspace)
	if err != nil {
		t.Fatal(err)
	}
	lost := 0
	for key, revision := range newest {
		e, err := ks.Get(ctx, key, nil)
		switch {
		case err != nil && !errors.Is(err, client.ErrNotFound):
			t.Fatal(err)
		case e.Version.Seq >= revision:
		case revision <= had.Revision:
			t.Errorf("%s was written at revision %d and the survivor had reached %d, but the key is at revision %d", key, revision, had.Revision, e.Version.Seq)
		default:
			lost++
		}
	}
	v, err := ks.Put(ctx, "after", []byte("x"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if v.Seq <= highest {
		t.Errorf("got revision %d after the recovery, but %d had already been issued", v.Seq, highest)
	}
	t.Logf("%d keys, %d newest writes lost, the survivor had revision %d of %d", len(newest), lost, had.Revision, highest)
}

package transfer

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A v05Planner answers without the fields of undo.Result that version 0.5 lacks.
type v05Planner struct{ client.Caller }

func (p v05Planner) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	r, err := p.Caller.Call(ctx, c)
	if page, ok := r.Document.(client.Past); ok && page.Undo != nil {
		page.Undo.SparesMoves, page.Undo.MovedFrom = false, ""
	}
	return r, err
}

func movePrefix(t *testing.T, c client.Caller, keyspace, prefix string) {
	t.Helper()
	if _, err := c.Call(t.Context(), &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: keyspace, Key: "consul/" + prefix}); err != nil {
		t.Fatal(err)
	}
}

func undoSince(t *testing.T, c client.Caller, keyspace, prefix string, since time.Time) (Plan, error) {
	t.Helper()
	target, err := (&bulk.Conn{Caller: c}).OpenPrefix(t.Context(), keyspace, prefix)
	if err != nil {
		t.Fatal(err)
	}
	return undoIn(t.Context(), target, UndoOptions{Keyspace: keyspace, Prefix: prefix, Since: client.Moment{At: since}}, func(Plan) error { return nil })
}

func pause() time.Time {
	time.Sleep(2 * time.Second)
	defer time.Sleep(2 * time.Second)
	return time.Now()
}

func TestUndoRefusesPlannerThatRevertsMoves(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		c := v05Planner{cluster.Form(nodetest.Shape{Servers: 1})[0].Client(nil)}
		cluster.CreateStrong("consul", 1)
		if _, err := client.NewKeyspace(c, "consul").Put(t.Context(), "app/a", []byte("1"), nil); err != nil {
			t.Fatal(err)
		}
		before := pause()
		movePrefix(t, c, "config", "app/")
		after := pause()
		for keyspace, prefix := range map[string]string{"consul": "app/", "config": ""} {
			if _, err := undoSince(t, c, keyspace, prefix, before); !errors.Is(err, client.ErrNotUpgraded) {
				t.Errorf("undo %s/%s: got %v, want a refusal", keyspace, prefix, err)
			}
		}
		if _, err := undoSince(t, c, "config", "", after); err != nil {
			t.Errorf("an undo after the move: %v", err)
		}
	})
}

// The allocations stand for the CPU time, which is too noisy to compare.
func TestUndoOfConsulFlagsIsLinear(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		c := cluster.Form(nodetest.Shape{Servers: 1})[0].Client(nil)
		allocations := func(name string, keys int) uint64 {
			movePrefix(t, c, name, name+"/")
			pause()
			ks, mount := client.NewKeyspace(c, name), consulmount.Mount{}
			each := func(changesOf func(key string) []client.Change) {
				var changes []client.Change
				for i := range keys {
					changes = append(changes, changesOf(fmt.Sprint("db/", i))...)
				}
				for batch := range slices.Chunk(changes, 500) {
					if _, err := ks.Update(t.Context(), batch, nil); err != nil {
						t.Fatal(err)
					}
				}
			}
			each(func(key string) []client.Change {
				return mount.Put(&consulmount.Pair{Key: key, Value: []byte(key), Flags: 7})
			})
			since := pause()
			each(mount.Delete)
			pause()

			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			plan, err := undoSince(t, c, "consul", name+"/db/", since)
			runtime.ReadMemStats(&after)
			flags, readErr := consulmount.ReadAllFlags(t.Context(), ks)
			if err != nil || readErr != nil || plan.Put != keys || len(flags) != keys {
				t.Fatalf("restored %d keys and %d flags, want %d; errors: %v, %v", plan.Put, len(flags), keys, err, readErr)
			}
			return after.Mallocs - before.Mallocs
		}
		small, large := allocations("small", 2000), allocations("large", 20_000)
		t.Logf("%d and %d allocations", small, large)
		if large > 12*small {
			t.Errorf("ten times the keys take %d times the allocations", large/small)
		}
	})
}

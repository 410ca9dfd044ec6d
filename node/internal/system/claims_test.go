package system

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
)

// A removal deletes only the keys that it has seen. It must void a group claim even if it has
// not seen that the group has grown.
func TestGrownGroupClaimEndsWithTheOriginal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, now := t.Context(), time.Now().UnixMilli()
		creator, founder := crdt.NewInc(now, 1), crdt.NewInc(now-1000, 1)
		env := &keyspace.Env{
			Name: "n", Inc: creator, Self: "n/1", Clock: keyspace.NewClock(0), Owners: keyspace.NewOwners(),
			Doze: keyspace.NewTickScheduler(time.Second), Logger: slog.New(slog.DiscardHandler),
		}
		r := NewRegistry(Open(env, nil, time.Now()).Registry, new(report.Drops), nil)
		original := Claim{ID: holdings.ID{Name: "ks"}, Writer: creator, Group: true}
		if err := errors.Join(r.Claim(ctx, original, false), r.Write("ks", holdings.Life{}), r.Bind(ctx, original, founder)); err != nil {
			t.Fatal(err)
		}
		if got := r.Claims(ctx, "ks"); len(got) != 1 || !got[0].Covers(founder) {
			t.Fatalf("after the group has grown: got %+v, want one claim that covers %v", got, founder)
		}
		if _, err := r.ks.Delete(ctx, original.key(), nil); err != nil {
			t.Fatal(err)
		}
		if got := r.Claims(ctx, "ks"); len(got) > 0 {
			t.Errorf("after the removal: got %+v", got)
		}
	})
}

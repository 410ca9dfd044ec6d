package system

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
)

func TestWatchedIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := &keyspace.Env{
			Name: "n", Inc: crdt.NewInc(time.Now().UnixMilli(), 1), Self: "n/1", Clock: keyspace.NewClock(0), Owners: keyspace.NewOwners(),
			Doze: keyspace.NewTickScheduler(time.Second), Logger: slog.New(slog.DiscardHandler),
		}
		r := NewRegistry(Open(env, nil, time.Now()).Registry, new(report.Drops), nil)
		id := func(i int) holdings.ID { return holdings.ID{Name: fmt.Sprint("ks", i)} }
		for i := range MaxKeyspaces + 1 {
			if err := r.MarkWatched(t.Context(), id(i)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		for i, want := range map[int]bool{0: false, 1: true, MaxKeyspaces: true} {
			if got := r.Watched(t.Context(), id(i)); got != want {
				t.Errorf("Watched(%v) = %v, want %v", id(i), got, want)
			}
		}
		if _, ok := ParseSettingKey(watchedPrefix + "ks"); !ok {
			t.Error("the key is not that of a setting, so older versions would count it as malformed")
		}
	})
}

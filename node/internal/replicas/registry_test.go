package replicas

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/node/holdings"
)

// If a node with stale information overwrites a registry entry, a node that knows the newer
// entry writes it again.
func TestStaleEntryIsRepaired(t *testing.T) {
	for name, c := range map[string]struct {
		known holdings.Life
		wrote string
	}{
		"removed": {holdings.Life{Generation: 2, Removed: true}, `{"generation":1}`},
		"remade":  {holdings.Life{Generation: 2}, `{"generation":2,"removed":true}`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestSet(t, "")
				if err := s.input(holdings.Recall{Name: "ks", Life: c.known}); err != nil {
					t.Fatal(err)
				}
				if _, err := s.cfg.System.Registry.Put(t.Context(), "ks", []byte(c.wrote), nil); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second) // for WatchRegistry
				if l, _, err := s.cfg.Registry.Read(t.Context(), "ks"); err != nil || l != c.known {
					t.Errorf("the keyspace registry has %+v, %v; want %+v", l, err, c.known)
				}
			})
		})
	}
}

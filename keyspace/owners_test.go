package keyspace

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
)

func TestOwnersByName(t *testing.T) {
	o := NewOwners()
	version := o.Version()
	check := func(step, name string, want ...crdt.Inc) {
		t.Helper()
		if got := o.Named(name); !slices.Equal(got, want) {
			t.Errorf("%s: %s has %v, want %v", step, name, got, want)
		}
		if o.Version() == version {
			t.Errorf("%s: the version is unchanged", step)
		}
		version = o.Version()
	}
	o.Set(1, Owner{"a", crdt.OwnerAlive})
	o.Set(1, Owner{"a", crdt.OwnerClosed})
	o.Set(2, Owner{"a", crdt.OwnerAlive})
	o.Set(3, Owner{"a", crdt.OwnerAlive})
	check("set", "a", 1, 2, 3)
	o.Set(3, Owner{"b", crdt.OwnerAlive})
	check("renamed", "a", 1, 2)
	o.Forget(9, func(crdt.Inc) bool { return false })
	check("forgotten", "a", 2)
}

package strong

import (
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// AfterChange never skips a change, whether it precedes the call or follows it.
func TestAfterChangeSkipsNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFollower(1, nil)
		create := func(key string) {
			r := f.Revision() + 1
			change := client.StrongChange{Revision: r, Key: key, Next: &client.StrongEntry{Key: key, Create: r, Mod: r, Version: 1}}
			if err := f.Apply(&client.StrongReply{Revision: r, Changes: []client.StrongChange{change}}); err != nil {
				t.Fatal(err)
			}
		}
		resumed := make(chan uint64, 1)
		park := func(key string, from uint64) bool {
			c := &client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: key}, Revision: from, Wait: 1000}
			return f.AfterChange(t.Context(), c, func(r uint64) { resumed <- r })
		}
		create("a") // revision 2
		create("b") // revision 3
		if park("a", 2) || park("b", 2) || park("a", 5) {
			t.Fatal("AfterChange accepted a call that would not block")
		}
		for _, c := range []struct {
			name, key string
			then      func()
			want      uint64
		}{
			{"change", "d", func() { create("c"); create("d"); create("e") }, 5},
			{"timeout", "z", func() { create("f") }, 8},
			{"close", "z", func() { create("g"); f.Close() }, 2},
		} {
			if !park(c.key, 2) {
				t.Fatalf("%s: AfterChange returned false", c.name)
			}
			c.then()
			if got := <-resumed; got != c.want {
				t.Errorf("%s: resumed at revision %d, want %d", c.name, got, c.want)
			}
		}
		if len(f.waiters.byPrefix) > 0 {
			t.Error("a waiter was not removed")
		}
	})
}

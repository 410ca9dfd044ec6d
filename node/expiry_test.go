package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// After a restart, a node knows a failed member only from that member's directory record.
// The record must tell it that the member supports expiry changes.
func TestExpireAfterRestartWithFailedMember(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3})
		a1, a2 := all[0], all[1]
		a1.Config.Join = []string{a2.JoinAddr(false)}
		nodetest.Settle(5 * time.Second)
		for _, m := range all {
			m.Stop()
		}
		a1.Start()
		a2.Start()
		nodetest.AwaitNil(t, func() error {
			ks, err := a1.Node.Keyspace(t.Context(), "sessions")
			if err == nil {
				_, err = ks.Put(t.Context(), "key", nil, nil)
			}
			if err == nil {
				_, err = client.Expire(t.Context(), ks, "key", time.Hour)
			}
			return err
		})
	})
}

// A node whose clock is ahead from its start hides the keys of ended processes, but does not delete them.
func TestFastClockDeletesNothing(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 2})
		fast, right := all[0], all[1]
		var keyspaces []string // enough that each node is the designated replica of one
		for i := range 6 {
			keyspaces = append(keyspaces, fmt.Sprint("ks", i))
			mustPut(t, open(t, fast, keyspaces[i]), "k", "v", &client.PutOptions{TTL: 4 * time.Minute})
			nodetest.AwaitConverged(t, keyspaces[i], all...)
		}
		fast.Stop()
		fast.SkewClock(10 * time.Minute)
		fast.Start()
		nodetest.Settle(3 * time.Minute)
		for _, name := range keyspaces {
			if got := value(open(t, right, name), "k"); got != "v" {
				t.Errorf("%s, before the TTL has elapsed: got %q", name, got)
			}
		}
		nodetest.Settle(3 * time.Minute)
		for _, name := range keyspaces {
			if cells := digest(t, right, name).Entries; cells != 0 {
				t.Errorf("%s, after the TTL: %d cells remain", name, cells)
			}
		}
	})
}

// An element inherits the deadline that another node has set. Its writer's fast clock does not delete it.
func TestFastClockKeepsOwnElement(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 2})
		fast, right := all[0], all[1]
		fast.Stop()
		fast.SkewClock(5 * time.Minute)
		fast.Start()
		create := []client.Change{{Verb: client.VerbSetAdd, Key: "k", Path: []string{"first"}}, {Verb: client.VerbExpire, Key: "k", TTL: 6 * time.Minute}}
		if _, err := open(t, right, "ks").Update(t.Context(), create, nil); err != nil {
			t.Fatal(err)
		}
		nodetest.AwaitConverged(t, "ks", all...)
		if _, err := client.SetOf(open(t, fast, "ks"), "k").Add(t.Context(), "second"); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(4 * time.Minute)
		if n, err := client.SetOf(open(t, right, "ks"), "k").Len(t.Context()); n != 2 || err != nil {
			t.Errorf("before the TTL has elapsed: got %d elements, %v; want 2", n, err)
		}
	})
}

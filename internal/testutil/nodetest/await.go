package nodetest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
)

const (
	// awaitTimeout bounds Await, in virtual time.
	awaitTimeout = 5 * time.Minute
	// maxAwaitStep is the longest time that Await lets pass between two checks.
	maxAwaitStep = 250 * time.Millisecond
)

// Settle lets d pass and then waits until all goroutines are blocked.
func Settle(d time.Duration) {
	synctest.Sleep(d)
}

// Await advances virtual time in small steps until cond holds, and returns how
// long that took. It checks cond while all other goroutines are blocked, and fails
// the test after five virtual minutes.
func Await(t *testing.T, what string, cond func() bool) time.Duration {
	t.Helper()
	return AwaitNil(t, func() error {
		if !cond() {
			return fmt.Errorf("not true: %s", what)
		}
		return nil
	})
}

// AwaitNil is like Await, for a check that explains what is missing.
func AwaitNil(t *testing.T, check func() error) time.Duration {
	t.Helper()
	start := time.Now()
	synctest.Wait()
	for step := time.Millisecond; ; step = backoff.Next(step, time.Millisecond, maxAwaitStep) {
		err := check()
		if err == nil {
			return time.Since(start)
		}
		if time.Since(start) >= awaitTimeout {
			t.Fatalf("after %v: %v", awaitTimeout, err)
		}
		Settle(step)
	}
}

// AwaitReady waits until the node of each machine is ready and sees exactly that
// many live members.
func AwaitReady(t *testing.T, machines ...*Machine) {
	t.Helper()
	for _, m := range machines {
		AwaitNil(t, func() error {
			st, err := m.Node.Status(t.Context())
			if err != nil {
				return fmt.Errorf("status of %s: %w", m.Name(), err)
			}
			if alive := st.Members[client.MemberAlive]; !st.Ready || alive != len(machines) {
				return fmt.Errorf("%s sees %d of %d members, and waits for %q", m.Name(), alive, len(machines), st.NotReady)
			}
			return nil
		})
	}
}

// AwaitVoters waits until each machine reports that the strong keyspace has a
// leader and exactly count replicas, all of them live voters.
func AwaitVoters(t *testing.T, keyspace string, count int, machines ...*Machine) {
	t.Helper()
	for _, m := range machines {
		AwaitNil(t, func() error {
			info, err := m.Node.StrongInfo(t.Context(), keyspace)
			if err != nil {
				return fmt.Errorf("keyspace %s at %s: %w", keyspace, m.Name(), err)
			}
			live := 0
			for _, v := range info.Voters {
				if v.Role == "voter" && v.Alive {
					live++
				}
			}
			if info.Leader == "" || live != count || len(info.Voters) != count {
				return fmt.Errorf("keyspace %s at %s has leader %q and replicas %+v, want %d live voters", keyspace, m.Name(), info.Leader, info.Voters, count)
			}
			return nil
		})
	}
}

// AwaitConverged waits until the machines have the same digest of an eventual
// keyspace.
func AwaitConverged(t *testing.T, keyspace string, machines ...*Machine) {
	t.Helper()
	AwaitNil(t, func() error {
		var first client.Digest
		for i, m := range machines {
			ks, err := m.Node.Keyspace(t.Context(), keyspace)
			if err != nil {
				return fmt.Errorf("keyspace %s at %s: %w", keyspace, m.Name(), err)
			}
			d, err := ks.Digest(t.Context())
			if err != nil {
				return fmt.Errorf("digest of %s at %s: %w", keyspace, m.Name(), err)
			}
			if i == 0 {
				first = d
			} else if d != first {
				return fmt.Errorf("digest of %s is %+v at %s and %+v at %s", keyspace, first, machines[0].Name(), d, m.Name())
			}
		}
		return nil
	})
}

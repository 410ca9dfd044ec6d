package client_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// delayFirstClaim is a caller whose first claim times out, and is delivered only later.
type delayFirstClaim struct {
	client.StrongCaller
	once    sync.Once
	delayed client.StrongCall
}

func (d *delayFirstClaim) StrongCall(ctx context.Context, name string, call *client.StrongCall) (client.StrongReply, error) {
	first := false
	if call.Kind == client.CallAcquire {
		d.once.Do(func() { first, d.delayed = true, *call })
	}
	if first {
		<-ctx.Done()
		return client.StrongReply{}, client.ErrUnknownOutcome
	}
	return d.StrongCaller.StrongCall(ctx, name, call)
}

// A claim that reaches the server after its caller gave up, or after a retry was granted
// and unlocked, must not hold the lock for the rest of the session.
func TestLateClaimIsAborted(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"gave up": time.Second, "unlocked": time.Minute} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
				other, server := open(t, ks)
				caller := &delayFirstClaim{StrongCaller: server}
				s := client.NewStrong(caller, other)
				defer s.Close(context.Background())
				held, err := s.TryLock(within(t, timeout), "lock", nil)
				if (err == nil) != (name == "unlocked") {
					t.Fatalf("TryLock: %v", err)
				}
				if err == nil {
					if err := held.Unlock(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(20 * time.Second)
				if reply, err := server.StrongCall(t.Context(), s.Name(), &caller.delayed); err != nil || reply.Token == 0 {
					t.Fatalf("the late claim was not granted: %v", err)
				}
				if _, err := other.Lock(within(t, time.Minute), "lock", nil); err != nil {
					t.Errorf("the late claim still holds the lock: %v", err)
				}
			})
		})
	}
}

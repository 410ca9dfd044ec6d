package spacetest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// A session reports its remaining TTL. When it expires or is revoked, all of its keys
// are deleted in one revision, in key order.
func TestSessionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		ctx := t.Context()
		for _, revoked := range []bool{true, false} {
			call(t, k, client.StrongCall{Kind: client.CallGrant, Session: 7, TTL: 10_000})
			for _, key := range []string{"b", "c", "a"} {
				do(t, k, client.TxnOp{Put: &client.TxnPut{Key: key, Session: 7}})
			}
			time.Sleep(4 * time.Second)
			left := func() time.Duration {
				return time.Duration(call(t, k, client.StrongCall{Kind: client.CallSession, Session: 7}).Left) * time.Millisecond
			}
			if got := left(); got > 6*time.Second || got < 5*time.Second {
				t.Errorf("%v left after 4s of 10s", got)
			}
			call(t, k, client.StrongCall{Kind: client.CallKeepAlive, Session: 7})
			if got := left(); got < 9*time.Second {
				t.Errorf("%v left after a keep-alive", got)
			}
			follow := client.StrongCall{
				Kind: client.CallEvents, Range: &client.TxnGet{End: "\x00"}, Revision: call(t, k, client.StrongCall{Kind: client.CallStatus}).Revision + 1, Wait: 20_000,
			}
			if revoked {
				call(t, k, client.StrongCall{Kind: client.CallRevoke, Session: 7})
			}
			var deleted []string
			for _, c := range call(t, k, follow).Changes {
				if c.Next != nil || c.Revision != follow.Revision {
					t.Errorf("revoked %v: %+v", revoked, c)
				}
				deleted = append(deleted, c.Key)
			}
			if !slices.Equal(deleted, []string{"a", "b", "c"}) {
				t.Errorf("revoked %v: deleted %q", revoked, deleted)
			}
		}
		for _, kind := range []client.StrongCallKind{client.CallKeepAlive, client.CallRevoke, client.CallSession} {
			if _, err := k.StrongCall(ctx, space, &client.StrongCall{Kind: kind, Session: 7}); !errors.Is(err, client.ErrSessionLost) {
				t.Errorf("call %d of a session that has ended: %v", kind, err)
			}
		}
		put := client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "a", Session: 7}}}}}
		if _, err := k.StrongCall(context.WithoutCancel(ctx), space, &put); !errors.Is(err, client.ErrSessionLost) {
			t.Errorf("put with a session that has ended: %v", err)
		}
	})
}

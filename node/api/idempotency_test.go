package api

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// HTTP request IDs are opaque: none has a special meaning, and distinct IDs stay
// distinct.
func TestRequestIDsAreOpaque(t *testing.T) {
	seen := make(map[string]string)
	for _, id := range []string{"a", "a/1", "a/01", "a/2", "/a/1", "//a/1", "/a", "/", "1", "a/b/1", "a/x", strings.Repeat("x", 62) + "/1", opaqueRequest("a/1")} {
		got := opaqueRequest(id)
		if other, twice := seen[got]; twice {
			t.Errorf("%q and %q both map to %q", id, other, got)
		}
		seen[got] = id
		if name, number, _ := strings.Cut(got, "/"); len(got) > 64 || name != "" && strings.Trim(number, "0123456789") == "" && number != "" {
			t.Errorf("%q: got %q, want at most 64 bytes that are not of the form CLIENT/NUMBER", id, got)
		}
	}
}

// firstVersion is a cluster that has nodes of the first release.
type firstVersion struct{ *strongCluster }

func (firstVersion) Level() int { return 0 }

// Request IDs that look like sequence numbers may arrive in any order and far apart.
func TestRequestIDsInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, newStrongCluster(t), Options{})
		run(t, addr, []step{
			{"PUT", "/v1/kv/s/a?request-id=order/900", "1", 200, `"version":"2"`},
			{"PUT", "/v1/kv/s/a?request-id=order/7", "2", 200, `"version":"3"`},
			{"PUT", "/v1/kv/s/a?request-id=order/900", "1", 200, `"version":"2"`},
			{"GET", "/v1/kv/s/a", "", 200, "2"},
		})
		for _, c := range []struct {
			b    Backend
			want string
		}{{newStrongCluster(t), opaqueRequest("a/1")}, {firstVersion{newStrongCluster(t)}, "a/1"}} {
			q := &query{values: map[string][]string{"request-id": {"a/1"}}, known: make(map[string]bool), opaque: NewServer(c.b, Options{}).opaqueRequests}
			if got := q.requestID(); got != c.want {
				t.Errorf("%T: got %q, want %q", c.b, got, c.want)
			}
		}
	})
}

// A retried put with a TTL takes effect once. Before the upgrade, its entry is therefore
// bound to a single session.
func TestPutOnceWithTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, newClusterBeforeUpgrade(t), Options{})
		run(t, addr, []step{
			{"PUT", "/v1/kv/s/a?request-id=r&ttl=1h", "1", 200, `"version":"2"`},
			{"PUT", "/v1/kv/s/a", "2", 200, `"version":"3"`},
			{"PUT", "/v1/kv/s/a?request-id=r&ttl=1h", "1", 200, `"version":"2"`},
			{"GET", "/v1/kv/s/a", "", 200, "2"},
			{"PUT", "/v1/kv/s/a?request-id=r2&ttl=1h&if-absent", "1", 409, `"code":"conflict"`},
			{"PUT", "/v1/kv/s/b?request-id=r3&ttl=1h", "1", 200, `"version":"4"`},
		})
		_, body := exchange(t, addr, "POST", "/v1/txn/s", `{"then":[{"get":{"key":"b"}}]}`)
		_, session, found := strings.Cut(body, `"session":"`)
		if !found {
			t.Fatalf("got %s, want an entry with a session", body)
		}
		session, _, _ = strings.Cut(session, `"`)
		run(t, addr, []step{
			{"DELETE", "/v1/session/s/" + session, "", 200, `"ended":true`},
			{"GET", "/v1/kv/s/b", "", 404, ""},
		})
	})
}

// A lostMajority is a backend that rejects the first transaction, as if it had no
// quorum.
type lostMajority struct {
	*strongCluster
	refused atomic.Bool
}

func (b *lostMajority) StrongCall(ctx context.Context, name string, call *client.StrongCall) (client.StrongReply, error) {
	if call.Kind == client.CallTxn && b.refused.CompareAndSwap(false, true) {
		return client.StrongReply{}, client.ErrNoQuorum
	}
	return b.strongCluster.StrongCall(ctx, name, call)
}

// A put with a TTL that was not applied can be retried with the same request ID.
func TestPutOnceWithTTLAfterRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, &lostMajority{strongCluster: newStrongCluster(t)}, Options{})
		run(t, addr, []step{
			{"PUT", "/v1/kv/s/a?request-id=r&ttl=1h", "1", 503, `"code":"no_quorum"`},
			{"PUT", "/v1/kv/s/a?request-id=r&ttl=1h", "1", 200, `"version"`},
			{"GET", "/v1/kv/s/a", "", 200, "1"},
		})
	})
}

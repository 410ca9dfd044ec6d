package api_test

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

// A session belongs to the client that created it. Other clients need write permission
// on the whole keyspace to renew it, end it or bind anything to it.
func TestSessionsOfOthers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		owner := must(s.dial(s.client("owner", "read s/a/", "write s/a/")))
		other := must(s.dial(s.client("other", "read s/b/", "write s/b/")))
		all := must(s.dial(s.client("all", "write s", "read s")))
		session := must(owner.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallGrant, TTL: time.Minute.Milliseconds()})).Session
		call := func(c *client.Client, call client.StrongCall) error {
			return errorOf(c.StrongCall(t.Context(), "s", &call))
		}
		put := func(c *client.Client, key string) error {
			return errorOf(must(c.Keyspace(t.Context(), "s")).Put(t.Context(), key, nil, &client.PutOptions{Session: session}))
		}
		attach := client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "b/x", Session: session}}}}
		for name, err := range map[string]error{
			"renew":                   call(other, client.StrongCall{Kind: client.CallKeepAlive, Session: session}),
			"end":                     call(other, client.StrongCall{Kind: client.CallRevoke, Session: session}),
			"attach in a transaction": call(other, client.StrongCall{Kind: client.CallTxn, Txn: &attach}),
			"attach by a put":         put(other, "b/x"),
			"claim a lock":            call(other, client.StrongCall{Kind: client.CallAcquire, Name: "b/l", Session: session, Claim: 1, Mode: client.Exclusive}),
			"pose as the owner":       call(other, client.StrongCall{Kind: client.CallRevoke, Session: session, Client: "owner", Any: true}),
		} {
			if !errors.Is(err, client.ErrDenied) {
				t.Errorf("%s: got %v", name, err)
			}
		}
		for name, err := range map[string]error{
			"renewed by its owner":  call(owner, client.StrongCall{Kind: client.CallKeepAlive, Session: session}),
			"attached by its owner": put(owner, "a/x"),
			"attached by another":   put(all, "b/x"),
			"renewed by another":    call(all, client.StrongCall{Kind: client.CallKeepAlive, Session: session}),
		} {
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := call(owner, client.StrongCall{Kind: client.CallRevoke, Session: session}); err != nil {
			t.Error(err)
		}
		if _, err := must(s.node.Keyspace(t.Context(), "s")).Get(t.Context(), "a/x", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("key of the ended session: got %v", err)
		}
	})
}

// While a cluster is being secured, a local process keeps its session, and a request
// that it retries on another node is applied once.
func TestSessionSurvivesSecuring(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		open := *s
		ln := s.listen()
		open.addr = ln.Addr().String()
		serve(t, ln, s.node, api.Options{Security: s.vault, Permissive: true})
		// Make the calls as a node that is not secured yet would.
		session := must(s.node.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallGrant, TTL: time.Minute.Milliseconds()})).Session
		put := client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "a", Value: []byte("v")}}}}
		first := must(s.node.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Request: "r", Txn: &put}))

		if status, answer := open.http("PUT", "/v1/session/s/"+session.String(), "", nil); status != http.StatusOK {
			t.Errorf("renew: got %d %s", status, answer)
		}
		if status, answer := open.http("POST", "/v1/lock/s/l", `{"session":"`+session.String()+`"}`, nil); status != http.StatusOK {
			t.Errorf("lock: got %d %s", status, answer)
		}
		c := must(client.Dial(t.Context(), open.addr, &client.DialOptions{DialTo: s.host.DialTCP}))
		defer c.Close()
		again, err := c.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Request: "r", Txn: &put})
		if err != nil || again.Txn.Revision != first.Txn.Revision {
			t.Errorf("the same request: got revision %d, %v, then %d", first.Txn.Revision, err, again.Txn.Revision)
		}
		// The request is still deduplicated after the final step, in which the client
		// "local" is granted permissions.
		s.client("local", "read s", "write s")
		c = must(client.Dial(t.Context(), s.addr, &client.DialOptions{DialTo: s.host.DialTCP}))
		defer c.Close()
		again, err = c.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Request: "r", Txn: &put})
		if err != nil || again.Txn.Revision != first.Txn.Revision {
			t.Errorf("the same request in the secured cluster: got revision %d, %v, then %d", first.Txn.Revision, err, again.Txn.Revision)
		}
	})
}

// A local process with permission on only some keys cannot obtain an administrator's
// result by reusing the request ID.
func TestRequestOfAnOperator(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		first := must(s.node.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Request: "r", Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "a"}}}}}))
		s.client("local", "read s/b/", "write s/b/")
		c := must(client.Dial(t.Context(), s.addr, &client.DialOptions{DialTo: s.host.DialTCP}))
		defer c.Close()
		own := must(c.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Request: "r", Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "b/x"}}}}}))
		if own.Txn.Revision == first.Txn.Revision {
			t.Errorf("got the answer of revision %d", first.Txn.Revision)
		}
	})
}

// A key with a TTL reports a session, as in version 0.2. Clients that may write the whole keyspace
// can renew and revoke that session.
func TestSessionOfKeyWithTTL(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s, ctx := newSecured(t, cluster), t.Context()
		owner := must(s.dial(s.client("owner", "read s", "write s")))
		other := must(s.dial(s.client("other", "read s/b/", "write s/b/")))
		ks := must(owner.Strong(ctx, "s"))
		put := func(key string) client.SessionID {
			must(ks.Put(ctx, key, []byte("v"), &client.PutOptions{TTL: 10 * time.Second}))
			return must(ks.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: key}}}})).Results[0].Entries[0].Session
		}
		check := func(c *client.Client, kind client.StrongCallKind, id client.SessionID, want error) {
			t.Helper()
			r, err := c.StrongCall(ctx, "s", &client.StrongCall{Kind: kind, Session: id})
			if !errors.Is(err, want) || err == nil && kind == client.CallKeepAlive && r.TTL != 10_000 {
				t.Errorf("%v: got TTL %d, %v; want %v", kind, r.TTL, err, want)
			}
		}
		exists := func(key string, want bool) {
			t.Helper()
			if e, err := ks.Get(ctx, key, nil); (err == nil && string(e.Value) == "v") != want {
				t.Errorf("%s: got %q, %v; want it to exist: %v", key, e.Value, err, want)
			}
		}
		renewed, revoked, expired, replaced := put("a/renewed"), put("a/revoked"), put("a/expired"), put("a/replaced")
		check(other, client.CallKeepAlive, renewed, client.ErrDenied)
		check(other, client.CallRevoke, revoked, client.ErrDenied)
		check(owner, client.CallRevoke, revoked, nil)
		exists("a/revoked", false)
		check(owner, client.CallKeepAlive, revoked, client.ErrSessionLost)

		current := put("a/replaced")
		check(owner, client.CallRevoke, replaced, client.ErrSessionLost)
		must(ks.Put(ctx, "a/replaced", []byte("v"), &client.PutOptions{Session: current}))
		exists("a/replaced", true)

		for range 4 {
			time.Sleep(6 * time.Second)
			check(owner, client.CallKeepAlive, renewed, nil)
		}
		exists("a/renewed", true)
		exists("a/expired", false)
		exists("a/replaced", false)
		check(owner, client.CallKeepAlive, expired, client.ErrSessionLost)
		check(other, client.CallRevoke, renewed, client.ErrDenied)
		check(owner, client.CallRevoke, renewed, nil)
		exists("a/renewed", false)
	})
}

package api_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/trust"
)

// wantDenied checks whether err is a denial, and that a denial names the command that
// grants the permission.
func (s *secured) wantDenied(what string, err error, denied bool) {
	s.Helper()
	if errors.Is(err, client.ErrDenied) != denied || denied && !strings.Contains(err.Error(), "meshkv token web --") {
		s.Errorf("%s: got %v, denied: want %v", what, err, denied)
	}
}

// Grant prefixes match literal bytes, and each request must lie within a single grant,
// over every protocol.
func TestPrefixes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token := s.client("web", "read k/net1/")
		c := must(s.dial(token))
		k := must(c.Keyspace(t.Context(), "k"))
		for _, tt := range []struct {
			key    string
			denied bool
		}{{"net1/a", false}, {"net10/a", true}, {"net1", true}, {"net", true}} {
			_, err := k.Get(t.Context(), tt.key, nil)
			s.wantDenied("get "+tt.key, err, tt.denied)
			if status, _ := s.http("GET", "/v1/kv/k/"+tt.key, "", &token); (status == http.StatusForbidden) != tt.denied {
				t.Errorf("get %s over HTTP: got %d", tt.key, status)
			}
			if status, _ := s.http("GET", "/v1/kv/k~eventual/"+tt.key, "", &token); (status == http.StatusForbidden) != tt.denied {
				t.Errorf("get %s of k~eventual: got %d", tt.key, status)
			}
		}
		for _, tt := range []struct {
			prefix string
			denied bool
		}{{"net1/", false}, {"net1/a", false}, {"net1", true}, {"", true}} {
			var err error
			for _, e := range k.List(t.Context(), tt.prefix, nil) {
				err = e
			}
			s.wantDenied("list "+tt.prefix, err, tt.denied)
			w, err := k.Watch(t.Context(), tt.prefix, nil)
			s.wantDenied("watch "+tt.prefix, err, tt.denied)
			if err == nil {
				w.Close()
			}
			for _, what := range []string{"keys", "watch"} {
				if status, _ := s.http("GET", "/v1/"+what+"/k?prefix="+tt.prefix, "", &token); (status == http.StatusForbidden) != tt.denied {
					t.Errorf("%s of %s over HTTP: got %d", what, tt.prefix, status)
				}
			}
		}
	})
}

// Permissions apply equally with another client's cursor, through a Map, and in a
// frozen keyspace.
func TestPrefixesElsewhere(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		operator := must(s.dial(s.client("operator", "read *", "write *", "admin *")))
		all := must(operator.Keyspace(t.Context(), "k"))
		synced := must(all.Watch(t.Context(), "", nil))
		defer synced.Close()
		var cursor client.Cursor
		for cursor == "" {
			e := must(synced.Next(t.Context()))
			if e.Type == client.EventSynced {
				cursor = e.Cursor
			}
		}
		for _, key := range []string{"net10/a", "net1/a"} {
			must(all.Put(t.Context(), key, []byte("v"), nil))
		}

		k := must(must(s.dial(s.client("web", "read k/net1/"))).Keyspace(t.Context(), "k"))
		w, err := k.Watch(t.Context(), "", &client.WatchOptions{From: cursor})
		s.wantDenied("watch all from the cursor", err, true)
		if err == nil {
			w.Close()
		}
		w = must(k.Watch(t.Context(), "net1/", &client.WatchOptions{From: cursor}))
		defer w.Close()
		if e := must(w.Next(t.Context())); e.Entry.Key != "net1/a" {
			t.Errorf("from the cursor of another client: got %+v", e)
		}

		own, others := client.NewMap(k, "net1/", nil), client.NewMap(k, "net", nil)
		defer own.Close()
		defer others.Close()
		<-own.Synced()
		if own.Len() != 1 {
			t.Errorf("a map of the own prefix has %d keys, want 1", own.Len())
		}
		<-others.Done()
		s.wantDenied("a map beyond the prefix", others.Err(), true)

		frozen := true
		must(operator.ChangeSettings(t.Context(), "k", client.SettingsChange{Frozen: &frozen}))
		_, err = k.Get(t.Context(), "net1/a", nil)
		s.wantDenied("get from a frozen keyspace", err, false)
		_, err = k.Get(t.Context(), "net10/a", nil)
		s.wantDenied("get another key from a frozen keyspace", err, true)
		_, err = k.Put(t.Context(), "net1/a", nil, nil)
		s.wantDenied("put into a frozen keyspace", err, true)
	})
}

// A transaction needs permission for every key that it may touch, in either branch and
// at any depth. A denied transaction changes nothing.
func TestTransactions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		c := must(s.dial(s.client("web", "read s/mine/", "write s/mine/", "write s/out/")))
		operator := must(s.node.Strong(t.Context(), "s"))
		revision := func() uint64 {
			return must(operator.Txn(t.Context(), &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: "mine/a"}}}})).Revision
		}
		put := client.TxnOp{Put: &client.TxnPut{Key: "mine/a"}}
		nested := func(op client.TxnOp) client.TxnOp {
			return client.TxnOp{Txn: &client.Txn{Then: []client.TxnOp{{Txn: &client.Txn{Else: []client.TxnOp{op}}}}}}
		}
		for name, tt := range map[string]struct {
			txn    client.Txn
			denied bool
		}{
			"own keys":             {client.Txn{Then: []client.TxnOp{put, {Get: &client.TxnGet{Key: "mine/b"}}}}, false},
			"a put to write alone": {client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "out/a"}}}}, false},
			"a compare":            {client.Txn{Compares: []client.Compare{{Key: "out/a", Target: client.TargetVersion, Relation: client.Equal}}, Then: []client.TxnOp{put}}, true},
			"a get":                {client.Txn{Then: []client.TxnOp{put, {Get: &client.TxnGet{Key: "out/a"}}}}, true},
			"a delete":             {client.Txn{Then: []client.TxnOp{put, {Delete: &client.TxnDelete{Key: "out/a"}}}}, true},
			"an else":              {client.Txn{Then: []client.TxnOp{put}, Else: []client.TxnOp{{Put: &client.TxnPut{Key: "b"}}}}, true},
			"a range beyond":       {client.Txn{Then: []client.TxnOp{put, {Get: &client.TxnGet{Key: "mine/a", End: "mine1"}}}}, true},
			"a range without end":  {client.Txn{Then: []client.TxnOp{put, {Get: &client.TxnGet{Key: "mine/a", End: "\x00"}}}}, true},
			"two levels down":      {client.Txn{Then: []client.TxnOp{put, nested(client.TxnOp{Put: &client.TxnPut{Key: "b"}})}}, true},
			"own two levels down":  {client.Txn{Then: []client.TxnOp{put, nested(client.TxnOp{Put: &client.TxnPut{Key: "mine/b"}})}}, false},
		} {
			before := revision()
			_, err := c.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Txn: &tt.txn})
			s.wantDenied(name, err, tt.denied)
			if after := revision(); tt.denied && after != before || !tt.denied && (err != nil || after == before) {
				t.Errorf("%s: %v, revision %d, then %d", name, err, before, after)
			}
		}
	})
}

func TestUpdateIsDeniedAsAWhole(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		k := must(must(s.dial(s.client("web", "read k", "write k/mine/"))).Keyspace(t.Context(), "k"))
		var changes []client.Change
		for i := range 10 {
			changes = append(changes, client.Change{Verb: client.VerbCounterAdd, Key: fmt.Sprint("mine/", i), N: 1})
		}
		changes[7].Key = "other"
		_, err := k.Update(t.Context(), changes, nil)
		s.wantDenied("update", err, true)
		for e, err := range k.List(t.Context(), "mine/", nil) {
			t.Errorf("changed: %s %v", e.Key, err)
		}
	})
}

// A client that reuses another client's request ID does not get that client's result.
func TestRequestsOfOthers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		read := &client.StrongCall{Kind: client.CallTxn, Request: "lane/1", Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "a"}}, {Get: &client.TxnGet{Key: "a"}}}}}
		owner := must(s.dial(s.client("owner", "read s", "write s")))
		first := must(owner.StrongCall(t.Context(), "s", read))
		if again := must(owner.StrongCall(t.Context(), "s", read)); again.Txn.Revision != first.Txn.Revision {
			t.Errorf("the same request was applied twice, at %d and %d", first.Txn.Revision, again.Txn.Revision)
		}
		other := must(s.dial(s.client("web", "write s/b")))
		got, err := other.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Request: "lane/1", Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "b"}}}}})
		if err != nil || len(got.Txn.Results) != 1 {
			t.Errorf("got %+v, %v", got.Txn, err)
		}
	})
}

// A watch fails with ErrDenied when its client loses the permission, and is unaffected
// by other permission changes.
func TestWatchEndsWithItsPermission(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		c := must(s.dial(s.client("web", "read k/net1/")))
		w := must(must(c.Keyspace(t.Context(), "k")).Watch(t.Context(), "net1/", &client.WatchOptions{UpdatesOnly: true}))
		defer w.Close()
		token := s.client("other", "read k") // changes another client's record
		if _, err := must(s.node.Keyspace(t.Context(), "k")).Put(t.Context(), "net1/a", nil, nil); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		next := func() (ev client.Event, err error) { // returns the next put or error
			for err == nil && ev.Type != client.EventPut {
				ev, err = w.Next(ctx)
			}
			return ev, err
		}
		if ev, err := next(); err != nil || ev.Entry.Key != "net1/a" {
			t.Fatalf("got %+v, %v", ev, err)
		}
		s.remove("web")
		if ev, err := next(); !errors.Is(err, client.ErrDenied) {
			t.Errorf("got %+v, %v", ev, err)
		}
		if _, err := must(c.Keyspace(ctx, "k")).Get(ctx, "net1/a", nil); !errors.Is(err, client.ErrDenied) {
			t.Errorf("get over the existing connection: %v", err)
		}
		if status, _ := s.http("GET", "/v1/kv/k/key", "", &token); status != http.StatusOK {
			t.Errorf("the other client got %d", status)
		}
	})
}

// A client of one keyspace learns nothing about other keyspaces.
func TestOtherKeyspacesAreHidden(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token := s.client("web", "read k")
		for target, own := range map[string]string{"/v1/keyspaces": `"k"`, "/v1/status": `"k"`, "/metrics": "", "/readyz?verbose": ""} {
			status, answer := s.http("GET", target, "", &token)
			if status != http.StatusOK || !strings.Contains(answer, own) || strings.Contains(answer, `"b"`) || strings.Contains(answer, `"s"`) {
				t.Errorf("%s: got %d %s", target, status, answer)
			}
		}
		for _, target := range []string{"/v1/keys/_keyspaces", "/v1/kv/_members/s1", "/v1/history/_keyspaces/k", "/v1/history/b/key", "/v1/keyspaces/b", "/v1/digest/b"} {
			if status, answer := s.http("GET", target, "", &token); status != http.StatusForbidden {
				t.Errorf("%s: got %d %s", target, status, answer)
			}
		}
	})
}

// Local processes without a token are the client "local", which starts without
// permissions.
func TestLocal(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		status, answer := s.http("GET", "/v1/kv/k/key", "", nil)
		if status != http.StatusUnauthorized || !strings.Contains(answer, "meshkv token local --read") {
			t.Errorf("got %d %s", status, answer)
		}
		if _, err := client.Dial(t.Context(), s.addr, &client.DialOptions{FailFast: true, DialTo: s.host.DialTCP}); !errors.Is(err, client.ErrDenied) {
			t.Errorf("dial: got %v", err)
		}
		s.client("local", "read k")
		if status, answer = s.http("GET", "/v1/kv/k/key", "", nil); status != http.StatusOK || answer != "value" {
			t.Errorf("got %d %s", status, answer)
		}
		wrong := trust.NewAccessToken(s.vault.Authority().Hash)
		if status, answer = s.http("GET", "/v1/kv/k/key", "", &wrong); status != http.StatusUnauthorized {
			t.Errorf("with a wrong token: got %d %s", status, answer)
		}
	})
}

// The audit log records the keyspace changes that are available only over HTTP.
func TestKeyspaceChangesAreAudited(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		path := filepath.Join(t.TempDir(), "audit.log")
		log := must(audit.Open(path, slog.New(slog.DiscardHandler)))
		ln := s.listen()
		s.addr = ln.Addr().String()
		serve(t, ln, s.node, api.Options{Security: s.vault, Audit: log})
		token := s.client("web", "admin b")
		for _, body := range []string{`{"join":true}`, `{"allow_drops":"1m"}`} {
			s.http("POST", "/v1/keyspaces/b", body, &token)
		}
		s.http("DELETE", "/v1/keyspaces/b", "", &token)
		for _, body := range []string{`{"join":true}`, `{"allow_drops":"1m"}`, `{"leave":true}`} {
			s.http("POST", "/v1/keyspaces/other", body, &token)
		}
		text := string(must(os.ReadFile(path)))
		for _, call := range []string{"join keyspace", "allow drops", "leave keyspace"} {
			if !strings.Contains(text, `"call":"`+call+`","keyspace":"other","outcome":"denied"`) {
				t.Errorf("the denial of %s is not in the audit log: %s", call, text)
			}
		}
		for _, call := range []string{"join keyspace", "allow drops", "remove keyspace"} {
			if !strings.Contains(text, `"call":"`+call+`","keyspace":"b","outcome":"done"`) {
				t.Errorf("%s is not in the audit log: %s", call, text)
			}
		}
	})
}

// Calls forwarded by other nodes are trusted, except that no node can make another
// leave, and only servers may forward administrative calls.
func TestNodes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		ln := tls.NewListener(s.listen(), s.vault.Accept())
		addr := ln.Addr().String()
		serve(t, ln, s.node, api.Options{Security: s.vault, Nodes: true})
		dial := func(kind trust.Kind) *client.Client {
			id := must(s.vault.Authority().Node("n-"+kind.String(), trust.Terms{Kind: kind}, time.Now()))
			config := id.Dial([]*x509.Certificate{s.vault.Authority().Certificate()}, time.Now, trust.Protocol)
			c := must(client.Dial(t.Context(), addr, &client.DialOptions{FailFast: true, Dialer: func(ctx context.Context) (net.Conn, error) {
				return s.dialTLS(ctx, addr, config)
			}}))
			t.Cleanup(func() { c.Close() })
			return c
		}
		member, server := dial(trust.Member), dial(trust.Server)
		override := &client.Call{Op: client.OpUndo, Keyspace: "k", Past: &client.PastOptions{Undo: &undo.Request{Write: undo.Write{Override: true}}}}
		if e, err := must(member.Keyspace(t.Context(), "k")).Get(t.Context(), "key", nil); err != nil || string(e.Value) != "value" {
			t.Errorf("get: got %q, %v", e.Value, err)
		}
		for name, tt := range map[string]struct {
			err    error
			denied bool
		}{
			"leave":                         {server.Leave(t.Context()), true},
			"admin of a member":             {member.RemoveKeyspace(t.Context(), "s"), true},
			"an override by a member":       {errorOf(member.Call(t.Context(), override)), true},
			"an override by a server":       {errorOf(server.Call(t.Context(), override)), false},
			"admin of a server":             {server.RemoveKeyspace(t.Context(), "none"), false},
			"a keyspace made by a member":   {member.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "new", Mode: "strong", Voters: 1}), false},
			"Known of a client at the port": {errorOf(must(s.dial(s.client("all", "read *", "write *", "admin *"))).Known(t.Context(), "k", 1)), true},
		} {
			if errors.Is(tt.err, client.ErrDenied) != tt.denied {
				t.Errorf("%s: got %v, denied: want %v", name, tt.err, tt.denied)
			}
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }

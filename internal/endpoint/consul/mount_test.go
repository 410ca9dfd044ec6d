package consul

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
)

// move moves a prefix to the keyspace config, or back if prefix is empty.
func (a *agent) move(ctx context.Context, prefix string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	call := &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: "config", Key: DefaultKeyspace}
	if prefix != "" {
		call.Key += "/" + prefix
	}
	_, err := a.Node.API().Call(ctx, call)
	return err
}

func (a *agent) mustMove(prefix string) {
	a.t.Helper()
	if err := a.move(a.t.Context(), prefix); err != nil {
		a.t.Fatalf("move %q: %v", prefix, err)
	}
	nodetest.Settle(time.Second)
}

func (a *agent) keyspace(name string) client.Keyspace { return client.NewKeyspace(a.Node.API(), name) }

func (a *agent) putNatively(keyspace, key, value string) error {
	_, err := a.keyspace(keyspace).Put(a.t.Context(), key, []byte(value), nil)
	return err
}

// wantError checks that err matches want and contains text.
func wantError(t *testing.T, err, want error, text string) {
	t.Helper()
	if !errors.Is(err, want) || err != nil && !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %v with %q", err, want, text)
	}
}

func numericIndex(t *testing.T, r response) uint64 {
	t.Helper()
	n, err := strconv.ParseUint(r.index(), 10, 64)
	if err != nil || n == 0 || n > maxLuaInteger {
		t.Fatalf("the index is %q", r.index())
	}
	return n
}

func TestMountWithoutServers(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		a1.expect("PUT kv/app/a?flags=18446744073709551615 1", "200 true")
		a1.expect("PUT kv/app/", "200 true")
		a1.expect("PUT kv/other 1", "200 true")
		missing := a2.block("kv/app/b?")
		s1.mustMove("app/")
		s1.crash()
		nodetest.Settle(time.Minute)

		a1.expect("PUT kv/app/b 2", "200 true")
		a2.woken(missing, time.Second, "...") // the move alone changes the index
		a2.await("GET kv/app/b?raw", "200 2")
		if e, err := a1.keyspace("config").Get(t.Context(), "b", nil); err != nil || string(e.Value) != "2" {
			t.Errorf("config/b is %q, %v", e.Value, err)
		}
		for _, query := range []string{"app/?recurse", "app/?recurse&consistent", "app/?recurse&stale", "app?recurse&consistent"} {
			r := a2.expect("GET kv/"+query, `200 [{..."app/","Flags":0,"Value":null..."app/a","Flags":18446744073709551615,"Value":"MQ=="..."app/b","Flags":0...}]`)
			if r.took > time.Second || r.header.Get("X-Consul-KnownLeader") != "true" || r.header.Get("X-Consul-LastContact") != "0" {
				t.Errorf("%s took %s, with %v", query, r.took, r.header)
			}
		}
		a2.expect("GET kv/?keys&stale&separator=/", `200 ["app/","other"]`)
		a2.expect("GET kv/?keys", "500 ...")
		a2.expect("GET kv/other", "500 ...")

		key, list, named := a2.block("kv/app/a?consistent"), a2.block("kv/app/?keys"), a2.block("kv/app?recurse")
		a1.expect("DELETE kv/app/b", "200 true")
		a2.woken(list, time.Second, `200 ["app/","app/a"]`)
		a2.woken(named, time.Second, `200 ...`)
		a2.stillBlocked(key)
		a1.expect("PUT kv/app/a 1", "200 true")
		before := a2.woken(key, time.Second, `200 [{..."Flags":0,...`)
		if got := decode[[]entryJSON](t, before)[0].ModifyIndex; got != numericIndex(t, before) {
			t.Errorf("ModifyIndex is %d, and the header %s", got, before.index())
		}
		if r := a2.expect("GET kv/app/a?wait=10s&index="+before.index(), "200 ..."); r.took < 10*time.Second || r.index() != before.index() {
			t.Errorf("an unchanged key returned after %s with the index %s, want %s", r.took, r.index(), before.index())
		}
		if r := a2.expect("GET kv/app/a?index=99999999999999", "200 ..."); r.took.Round(time.Second) != foreignIndexWait {
			t.Errorf("a foreign index returned after %s", r.took)
		}

		a2.crash()
		a1.expect("PUT kv/app/a?flags=3 3", "200 true")
		a2.start()
		a2.await("GET kv/app/a?index="+before.index(), `200 [{..."Flags":3,"Value":"Mw=="...`)
		if after := a2.expect("GET kv/app/a", "200 ..."); numericIndex(t, after) <= numericIndex(t, before) {
			t.Errorf("the restart lowered the index from %s to %s", before.index(), after.index())
		}
		a2.expect("GET kv/app?keys&consistent", `200 ["app/","app/a"]`)
		a2.expect("DELETE kv/app/?recurse", "200 true")
		a1.await("GET kv/app/?recurse", "404")
	})
}

func TestMountRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 2, Configure: func(cfg *node.Config) {
			if cfg.Name == "a2" { // forwards all calls
				cfg.Keyspaces = []string{"unrelated"}
			}
		}})
		s1, a1, a2 := all[0], all[1], all[2]
		a2.mustMove("") // nothing to do
		s1.mustMove("app/")
		session := a1.session("")
		txn := func(ops ...string) string {
			for i, op := range ops {
				verb, key, _ := strings.Cut(op, " ")
				ops[i] = fmt.Sprintf(`{"KV":{"Verb":%q,"Key":%q,"Value":"eA==","Flags":5}}`, verb, key)
			}
			return "PUT txn [" + strings.Join(ops, ",") + "]"
		}
		for _, a := range []*agent{a1, a2} {
			for _, c := range [][2]string{
				{"PUT kv/app/a?cas=0 x", `400 the keys under "app/" are in the eventual keyspace config...cas...`},
				{"DELETE kv/app/a?cas=1", "400 ...cas..."},
				{"PUT kv/app/a?acquire=" + session, "400 ...locks..."},
				{"PUT kv/app/a?release=unknown", "400 ...locks..."},
				{txn("set app/a", "check-not-exists app/b"), "400 operation 1: ...conditions..."},
				{txn("set app/a", "set other"), "400 operation 1: ...other keys..."},
				{txn("get-tree ap"), "400 ...other keys..."},
				{txn("get app/b", "set app/a"), "400 ...both reads and writes..."},
				{"PUT kv/app/a " + strings.Repeat("x", 64<<10+1), "413 ...64 KiB"},
				{"PUT kv/app/" + strings.Repeat("x", 1025), "400 ...1024 bytes..."},
				{"GET kv/app/" + strings.Repeat("x", 1025), "404"},
				{"PUT kv/app/~meshkv/consul-flags", "400 ...reserved..."},
				{"PUT kv/~meshkv/fence/app/", "400 ...reserved"},
				{"GET kv/~meshkv/fence/app/", "404"},
				{"DELETE kv/app/missing", "200 true"},
				{"GET kv/app/?recurse", "404"},

				{txn("set app/d/1", "delete-tree app/d/", "set app/d/2", "set app/e", "delete app/e"), `200 {"Results":[{"KV":{..."app/d/1"...`},
				{txn("get app/d/2", "get-tree app/"), `200 {"Results":[{"KV":{..."app/d/2","Flags":5,"Value":"eA=="..."app/d/2"...`},
				{txn("get app/e"), "409 ...doesn't exist..."},
				{txn("set app", "cas app0", "set a"), "200 ..."},
				{"GET kv/?keys", `200 ["a","app","app/d/2","app0"]`},
				{"GET kv/app?keys&separator=/", `200 ["app","app/","app0"]`},
			} {
				a.expect(c[0], c[1])
			}
			for _, change := range []string{"PUT kv/z", "PUT kv/app/z", "DELETE kv/z", "DELETE kv/app/z"} {
				everything := a.block("kv/?recurse")
				s1.expect(change, "200 true")
				a.woken(everything, time.Second, "200 ...")
			}
			a.expect("DELETE kv/ap?recurse", "200 true")
			a.expect("GET kv/?keys", `200 ["a"]`)
			a.expect("PUT kv/app/x", "200 true")
			a.expect("DELETE kv/?recurse", "200 true")
			a.expect("GET kv/?keys", "200 []")
		}

		// A value that replaces another without Consul's API does not inherit its flags.
		a1.expect("PUT kv/app/a?flags=7 x", "200 true")
		wantError(t, a1.putNatively("config", "a", "y"), nil, "")
		a1.expect("GET kv/app/a", `200 ..."Flags":0,"Value":"eQ=="...`)
		wantError(t, s1.Node.RemoveKeyspace(t.Context(), "config"), client.ErrConflict, "--consul-prefix none")
	})
}

func TestMountPermissions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 1, Secured: true})
		s1, a1 := all[0], all[1]
		grant := func(name string, change client.AccessChange) (token string) {
			change.Token = true
			reply, err := s1.Node.API().Call(t.Context(), &client.Call{Op: client.OpChangeAccess, Key: name, Access: &change})
			wantError(t, err, nil, "")
			nodetest.Settle(time.Second)
			return reply.Document.(client.Access).Token
		}
		clientOf := func(name string, scopes ...string) *agent {
			return a1.with("X-Consul-Token", grant(name, client.AccessChange{Read: scopes, Write: scopes}))
		}
		remove := func(name string) {
			_, err := s1.Node.API().Call(t.Context(), &client.Call{Op: client.OpRemoveClient, Key: name})
			wantError(t, err, nil, "")
		}
		admin := a1.with("X-Consul-Token", s1.AdminToken())
		admin.expect("PUT kv/app/web/1?flags=1 x", "200 true")
		admin.expect("PUT kv/app/db/1 x", "200 true")

		keeper := grant("keeper", client.AccessChange{Admin: []string{"config", "consul"}})
		ctx := t.Context()
		move := &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: "config", Key: "consul/app/"}
		wantError(t, s1.Node.API().For(api.Visit{Token: keeper}).Authorize(ctx, move), client.ErrDenied, "")

		clientOf("gains", "config/db/")
		wantError(t, s1.move(ctx, "app/"), client.ErrConflict, `gains may read "config/db/", but not "consul/app/db/"`)
		remove("gains")
		clientOf("loses", "consul/app/web/")
		wantError(t, s1.move(ctx, "app/"), client.ErrConflict, `loses may read "consul/app/web/", but not "config/web/"`)
		remove("loses")
		for _, scope := range []string{"config/future/", "consul/app/future/"} { // no key has this prefix yet
			clientOf("early", scope)
			wantError(t, s1.move(ctx, "app/"), client.ErrConflict, "early may read \""+scope)
			remove("early")
		}
		clientOf("unaffected", "config/future/", "consul/app/future/", "consul/other/", "config/~meshkv/files/")

		writer := s1.Node.API().For(api.Visit{Token: grant("writer", client.AccessChange{Write: []string{"consul/~"}})})
		raise := &program.Program{Steps: []program.Step{{Op: program.OpSet, Key: program.FenceKey + "db/", LockIndex: program.FenceMark}}}
		_, err := writer.StrongCall(ctx, DefaultKeyspace, &client.StrongCall{Kind: client.CallProgram, Program: raise})
		wantError(t, err, client.ErrDenied, "admin")
		s1.mustMove("app/")

		for _, one := range []*agent{clientOf("strong", "consul"), clientOf("eventual", "config")} {
			for _, request := range []string{
				"GET kv/app/web/1", "GET kv/app/?keys", "PUT kv/app/web/1", "DELETE kv/app/web/1", "DELETE kv/app/?recurse", "DELETE kv/?recurse",
				`PUT txn [{"KV":{"Verb":"get-tree","Key":"app/"}}]`, `PUT txn [{"KV":{"Verb":"set","Key":"app/x"}}]`,
			} {
				one.expect(request, "403 ...")
			}
			if r := one.do("GET kv/?keys"); strings.Contains(r.body, "app/") {
				t.Errorf("the listing has %s", r.body)
			}
		}
		for _, web := range []*agent{clientOf("web1", "consul/app/web/", "config"), clientOf("web2", "consul", "config/web/")} {
			web.expect("PUT kv/app/web/1?flags=2 y", "200 true")
			web.expect("GET kv/app/web/1", `200 ..."Flags":2...`)
			web.expect("GET kv/?keys", `200 ["app/web/1"]`)
			web.expect("GET kv/app/db/1", "403 ...")
			web.expect("DELETE kv/app/?recurse", "403 ...")
			list := web.block("kv/app/?recurse")
			admin.expect("PUT kv/app/db/1 z", "200 true")
			web.stillBlocked(list)
		}
		wantError(t, s1.move(ctx, ""), client.ErrConflict, `strong may read "consul/app/", but not "config/"`)
	})
}

// Traefik lists its root key without the slash.
func TestListingNamesMountWithoutServers(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		a1.expect("PUT kv/app/a 1", "200 true")
		s1.mustMove("app/")
		_, err := s1.Node.API().Call(t.Context(), &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: "aaa", Key: "consul/app2/"})
		wantError(t, err, nil, "")
		nodetest.Settle(2 * time.Second)
		s1.crash()
		nodetest.Settle(time.Minute)

		cfg := a2.Config
		cfg.Name, cfg.DataDir, cfg.Join = "a3", "", []string{a1.JoinAddr(false)}
		m := c.Start(cfg)
		added := &agent{Machine: m, t: t, client: m.HTTPClient()}
		added.serve()
		nodetest.Settle(time.Minute)
		for _, a := range []*agent{a1, added} {
			for _, mode := range []string{"consistent", "stale"} {
				a.expect("GET kv/app?keys&"+mode, `200 ["app/a"]`)
			}
		}
	})
}

func TestMountIgnoresReservedNames(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		const push, report = "~meshkv/files/site/push", "~meshkv/files/site/report"
		a1.expect("PUT kv/app/a 1", "200 true")
		s1.mustMove("app/")
		list := a1.block("kv/app/?recurse")
		wantError(t, a1.putNatively("config", push, "x"), nil, "")
		_, err := a1.keyspace("config").Put(t.Context(), report, nil, &client.PutOptions{TTL: time.Hour})
		wantError(t, err, nil, "")
		a1.stillBlocked(list)
		a1.expect("GET kv/?keys", `200 ["app/a"]`)
		a1.expect("GET kv/app/"+push, "404")
		a1.expect("DELETE kv/app/"+push, "400 ...reserved...")
		a1.expect("DELETE kv/app/?recurse", "200 true")
		a1.woken(list, time.Second, "404")
		s1.mustMove("")
		s1.mustMove("app/")
		for _, key := range []string{push, report} {
			_, err = a1.keyspace("config").Get(t.Context(), key, nil)
			wantError(t, err, nil, "")
		}
	})
}

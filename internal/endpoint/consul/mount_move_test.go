package consul

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func TestMoveRefusals(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		ctx := t.Context()
		for _, c := range [][2]string{
			{"app/a?acquire=" + a1.session(""), "a session holds it"},
			{"app/a " + strings.Repeat("x", consulmount.MaxValue+1), "64 KiB"},
			{"app/taken new", "config/taken exists with another value"},
		} {
			wantError(t, s1.putNatively("config", "taken", "old"), nil, "")
			a1.expect("PUT kv/"+c[0], "200 true")
			wantError(t, s1.move(ctx, "app/"), client.ErrConflict, c[1])
			a1.expect("DELETE kv/app/?recurse", "200 true")
		}
		a1.expect("PUT kv/app/a?flags=1 1", "200 true")
		a1.mustMove("app/")
		a2.mustMove("app/")
		wantError(t, s1.move(ctx, "db/"), client.ErrConflict, "one prefix")
		_, err := s1.Node.API().Call(ctx, &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: "second", Key: "consul/app/sub/"})
		wantError(t, err, client.ErrConflict, "overlap")

		// A member that is cut off may have accepted writes, so the keys cannot move back without it.
		c.Net.Isolate(a2.Name())
		a2.expect("PUT kv/app/b?flags=2 2", "200 true")
		wantError(t, s1.move(ctx, ""), client.ErrUnavailable, "member a2")
		nodetest.Settle(time.Minute) // it now counts as failed
		wantError(t, s1.move(ctx, ""), client.ErrUnavailable, "member a2")
		a1.expect("DELETE kv/app/taken", "200 true")
		c.Net.Heal()
		nodetest.Settle(time.Minute)
		s1.mustMove("")
		s1.mustMove("")
		a1.expect("GET kv/?recurse", `200 [{..."app/a","Flags":1,"Value":"MQ=="..."app/b","Flags":2,"Value":"Mg=="...}]`)
		wantError(t, a2.putNatively("config", "a", "x"), client.ErrFrozen, "")

		// The frozen copy brings back neither old values nor deleted keys.
		a1.expect("PUT kv/app/c?cas=0 3", "200 true")
		a1.expect("PUT kv/app/a 4", "200 true")
		a1.expect("DELETE kv/app/b", "200 true")
		s1.mustMove("app/")
		a2.expect("GET kv/?keys", `200 ["app/a","app/c"]`)
		a2.expect("GET kv/app/a", `200 ..."Flags":0,"Value":"NA=="...`)
		a2.expect("PUT kv/app/a 5", "200 true")

		// After a thaw, it is no copy anymore.
		s1.mustMove("")
		for _, frozen := range []bool{false, true} {
			_, err := s1.Node.ChangeSettings(ctx, "config", client.SettingsChange{Frozen: &frozen})
			wantError(t, err, nil, "")
		}
		wantError(t, s1.move(ctx, "app/"), client.ErrFrozen, "thaw")

		s1.crash()
		if err := a1.move(ctx, "app/"); err == nil || !strings.Contains(err.Error(), "needs a quorum") {
			t.Errorf("a move without servers returned %v", err)
		}
	})
}

// An uninformedNode never hears of a mount.
type uninformedNode struct{ Node }

func (n uninformedNode) Lookup(keyspace string) (client.Keyspace, error) {
	if keyspace == consulmount.Registry {
		keyspace = "_members"
	}
	return n.Node.Lookup(keyspace)
}

func TestMoveFencesOldKeys(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 1, Agents: 2})
		s1, a1, a2 := all[0], all[1], all[2]
		a1.expect("PUT kv/app/a 1", "200 true")
		a2.crash()
		s1.mustMove("app/")
		a2.Start()
		a2.serveFor(uninformedNode{a2.Node})
		a2.await("PUT kv/other 1", "200 true")

		for _, request := range []string{
			"PUT kv/app/a 2", "DELETE kv/app/a", "DELETE kv/?recurse", "GET kv/app/a", "GET kv/?keys", "GET kv/app/?recurse&stale",
			`PUT txn [{"KV":{"Verb":"get-tree","Key":"app/"}}]`,
			`PUT txn [{"KV":{"Verb":"check-not-exists","Key":"app/a"}},{"KV":{"Verb":"set","Key":"b"}}]`,
		} {
			a2.expect(request, "500 the keys are moving between keyspaces...")
		}
		a2.expect("GET kv/o?keys", `200 ["other"]`)
		wantError(t, a2.putNatively(DefaultKeyspace, "app/a", "2"), client.ErrFrozen, "has moved")
		_, err := a2.keyspace(DefaultKeyspace).Get(t.Context(), "app/a", nil)
		wantError(t, err, client.ErrNotFound, "")
		a1.expect("GET kv/app/a?raw", "200 1")
	})
}

// An agent that has the mount, but not the copied keys, must not report them as missing.
func TestMountWaitsForCopy(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		a1.expect("PUT kv/app/a 1", "200 true")
		s1.mustMove("app/")
		ms, err := (&Server{node: a1.Node, opts: Options{Keyspace: DefaultKeyspace}}).readMounts(t.Context())
		if err != nil || len(ms) != 1 {
			t.Fatal(ms, err)
		}
		wantError(t, a1.putNatively("empty", "b", ""), nil, "")
		m := ms[0]
		m.Keyspace = "empty" // a replica that lacks the copy
		q := keyQuery{request: &request{server: &Server{node: a1.Node}, ctx: t.Context(), api: a1.Node.API()}, key: "app/", prefix: true, keysOnly: true}
		_, err = q.readMount(m, true)
		wantError(t, err, client.ErrNotCaughtUp, "")
	})
}

// A moveClient writes its own keys through one agent, and checks that no write is ever missing.
type moveClient struct {
	*agent
	steps int
}

// step overwrites the key "latest", and adds a numbered key. Every second step also deletes the
// previous numbered key.
func (c *moveClient) step() {
	c.steps++
	requests := []string{"PUT kv/app/%s/latest?flags=%d %[2]d", "PUT kv/app/%s/n/%04d"}
	for i, format := range requests {
		requests[i] = fmt.Sprintf(format, c.Name(), c.steps)
	}
	if c.steps%2 == 0 {
		requests = append(requests, fmt.Sprintf("DELETE kv/app/%s/n/%04d", c.Name(), c.steps-1))
	}
	for _, request := range requests {
		if r := c.do(request); r.status != 200 {
			c.t.Errorf("%s: %d %s", request, r.status, r.body)
		}
	}
	c.check(c.agent)
}

// check reads the client's keys at an agent.
func (c *moveClient) check(at *agent) {
	var entries []entryJSON
	r := at.do("GET kv/app/" + c.Name() + "/?recurse")
	if err := json.Unmarshal([]byte(r.body), &entries); err != nil {
		c.t.Errorf("%s lists %d %s", at.Name(), r.status, r.body)
	} else if latest := entries[0]; string(latest.Value) != strconv.Itoa(c.steps) || latest.Flags != uint64(c.steps) || len(entries) != 1+(c.steps+1)/2 {
		c.t.Errorf("after step %d of %s, %s has %d keys, and the first is %+v", c.steps, c.Name(), at.Name(), len(entries), latest)
	}
}

// phase returns the phase of the fence of app/ in the agent's replica, or "" if there is no fence.
func (a *agent) phase() consulmount.Phase {
	e, _ := a.keyspace(DefaultKeyspace).Get(a.t.Context(), program.FenceKey+"app/", &client.GetOptions{Local: true})
	f, _ := consulmount.ParseFence(&client.StrongEntry{Value: e.Value})
	return f.Phase
}

// interruptMove starts a move, and cancels it as soon as reached is true for one of the observers.
func (a *agent) interruptMove(prefix string, observers []*agent, reached func(*agent) bool) {
	a.t.Helper()
	ctx, cancel := context.WithCancel(a.t.Context())
	done := make(chan error, 1)
	go func() { done <- a.move(ctx, prefix) }()
	for len(done) == 0 && !slices.ContainsFunc(observers, reached) {
		time.Sleep(time.Millisecond)
	}
	cancel()
	if <-done == nil {
		a.t.Fatalf("move %q finished before it was interrupted", prefix)
	}
}

// Moves are interrupted ever later, and then repeated or reversed at another server, while clients
// write and read at three agents.
func TestMoveUnderWrites(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := startAgents(t, c, nodetest.Shape{Servers: 3, Agents: 2})
		c.Net.SetDelay(testnet.Route{}, 5*time.Millisecond)
		var clients []*moveClient
		var wg sync.WaitGroup
		running, stop := context.WithCancel(t.Context())
		defer wg.Wait()
		defer stop()
		for _, a := range all[2:] {
			mc := &moveClient{agent: a}
			clients = append(clients, mc)
			wg.Go(func() {
				for running.Err() == nil && !t.Failed() {
					mc.step()
					time.Sleep(40 * time.Millisecond)
				}
			})
		}

		finish := func(prefix string) {
			if err := all[1].move(t.Context(), prefix); err != nil {
				t.Fatalf("move %q: %v", prefix, err)
			}
			time.Sleep(200 * time.Millisecond)
		}
		// A phase can be shorter than the steps of the timeouts below, so each is also interrupted directly.
		for _, c := range []struct {
			prefix string
			phase  consulmount.Phase
			then   string
		}{
			{"app/", consulmount.InStrong, ""}, {"app/", consulmount.Both, ""},
			{"app/", consulmount.InStrong, "app/"}, {"", consulmount.Collecting, "app/"}, {"", consulmount.Collecting, ""},
			{"app/", consulmount.Both, "app/"}, {"", consulmount.InStrong, "app/"}, {"", consulmount.InStrong, ""},
		} {
			all[0].interruptMove(c.prefix, all[:3], func(server *agent) bool { return server.phase() == c.phase })
			time.Sleep(200 * time.Millisecond)
			if got := all[1].phase(); got != c.phase {
				t.Fatalf("move %q: interrupted in the phase %q, want %q", c.prefix, got, c.phase)
			}
			finish(c.then)
		}
		interrupt := func(prefix string, after time.Duration) (finished bool) {
			ctx, cancel := context.WithTimeout(t.Context(), after)
			defer cancel()
			err := all[0].move(ctx, prefix)
			time.Sleep(200 * time.Millisecond)
			return err == nil
		}
		for round, finished := 0, false; !finished && !t.Failed(); round++ {
			after := time.Duration(round*tier.Short(50, 25)) * time.Millisecond
			finished = true
			for _, move := range [][2]string{{"app/", ""}, {"", "app/"}} {
				if finished = interrupt(move[0], after) && finished; round%2 == 1 {
					finish(move[1])
				}
				finish(move[0])
			}
			if after > 5*time.Second {
				t.Fatal("no move finishes")
			}
		}
		stop()
		wg.Wait()
		for _, mc := range clients {
			mc.check(all[0])
		}
	})
}

// An agent that hears late of a move back accepts writes meanwhile.
func TestMoveBackWaitsForSlowAgent(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		s1.mustMove("app/")
		for _, from := range []*agent{s1, a1} {
			c.Net.SetDelay(testnet.Route{From: from.Name(), To: a2.Name()}, 150*time.Millisecond)
		}
		done := make(chan error, 1)
		go func() { done <- s1.move(t.Context(), "") }()
		slow := &moveClient{agent: a2}
		for range 50 {
			slow.step()
			time.Sleep(20 * time.Millisecond)
		}
		wantError(t, <-done, nil, "")
		slow.check(a1)
	})
}

// The node that executes a move dies, at ever later times.
func TestMoveSurvivesItsNode(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		c.Net.SetDelay(testnet.Route{}, 10*time.Millisecond)
		for after := 100 * time.Millisecond; after < 700*time.Millisecond; after += 70 * time.Millisecond {
			for _, prefix := range []string{"app/", ""} {
				value := after.String() + prefix
				a2.await("PUT kv/app/a "+value, "200 true")
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() { done <- a1.move(ctx, prefix) }()
				time.Sleep(after)
				a1.crash()
				cancel()
				<-done
				a2.expect("GET kv/app/a?raw", "200 "+value)
				a1.start()
				nodetest.AwaitReady(t, c.Machines()...)
				s1.mustMove(prefix)
				a1.expect("GET kv/app/a?raw", "200 "+value)
			}
		}
	})
}

func TestReversedMoveDeletesItsCopies(t *testing.T) {
	for _, late := range []bool{false, true} { // whether the copies reach the server after the reversal
		onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
			has := func(a *agent, key string) bool {
				_, err := a.keyspace("config").Get(t.Context(), key, nil)
				return err == nil
			}
			wantError(t, s1.putNatively("config", "native", "1"), nil, "")
			for _, key := range []string{"changed", "native", "revoked"} {
				a1.expect("PUT kv/app/"+key+" 1", "200 true")
			}
			nodetest.Settle(time.Second)
			c.Net.SetDelay(testnet.Route{}, 10*time.Millisecond)
			a1.interruptMove("app/", []*agent{a1}, func(a *agent) bool {
				copied := has(a, "revoked")
				if copied && late {
					c.Net.Isolate(a.Name())
				}
				return copied
			})
			nodetest.Settle(10 * time.Second)
			s1.mustMove("")
			c.Net.Heal()
			nodetest.Settle(time.Minute)
			if !has(a1, "native") || has(a1, "revoked") != late {
				t.Error("the reversal did not delete exactly the copies that had reached its node")
			}
			a1.expect("DELETE kv/app/revoked", "200 true")
			a1.expect("PUT kv/app/changed 2", "200 true")
			s1.mustMove("app/")
			a1.expect("GET kv/app/?keys", `200 ["app/changed","app/native"]`)
		})
	}
}

func TestPutCreatesNoFence(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
		a1.expect("PUT kv/~meshkv/fence/db/ hello", "200 true")
		wantError(t, a1.putNatively(DefaultKeyspace, program.FenceKey+"app/", "hello"), nil, "")
		a1.expect("PUT kv/app/a 1", "200 true")
		wantError(t, s1.move(t.Context(), "app/"), client.ErrConflict, "delete that key")
		a1.expect("DELETE kv/~meshkv/fence/app/", "200 true")

		malformed := &program.Program{Steps: []program.Step{{Op: program.OpSet, Key: program.FenceKey + "bad/", LockIndex: program.FenceMark}}}
		_, err := s1.Node.API().StrongCall(t.Context(), DefaultKeyspace, &client.StrongCall{Kind: client.CallProgram, Program: malformed})
		wantError(t, err, nil, "")
		s1.mustMove("app/")
		a1.expect("GET kv/db/missing", "404")
		a1.expect("PUT kv/db/a 1", "200 true")
		a1.expect("GET kv/~?keys", `200 ["~meshkv/fence/db/"]`)
		s1.mustMove("")
	})
}

// recreate creates the strong keyspace, which may exist.
func (a *agent) recreate() {
	a.t.Helper()
	wantError(a.t, a.Node.CreateKeyspace(a.t.Context(), client.KeyspaceSpec{Name: DefaultKeyspace, Mode: client.StrongMode}), nil, "")
}

func TestMoveBackSurvivesRemoval(t *testing.T) {
	for _, prefix := range []string{"app/", ""} {
		t.Run("then "+prefix, func(t *testing.T) {
			onThreeAgents(t, func(t *testing.T, c *nodetest.Cluster, s1, a1, a2 *agent) {
				a1.expect("PUT kv/app/a 1", "200 true")
				s1.mustMove("app/")
				c.Net.SetDelay(testnet.Route{}, 10*time.Millisecond)
				s1.interruptMove("", []*agent{s1}, func(a *agent) bool {
					settings, _ := a.Node.Settings(t.Context(), "config")
					return settings.Frozen
				})
				wantError(t, s1.Node.RemoveKeyspace(t.Context(), DefaultKeyspace), nil, "")
				a1.recreate()
				s1.mustMove(prefix)
				a2.await("GET kv/app/a?raw", "200 1")
				a2.await("PUT kv/app/a 2", "200 true")
			})
		})
	}
}

func (a *agent) callStrong(c *client.StrongCall) client.StrongReply {
	a.t.Helper()
	reply, err := a.Node.StrongCall(a.t.Context(), DefaultKeyspace, c)
	wantError(a.t, err, nil, "")
	return reply
}

// liftFence deletes the fence of app/, but not its mount.
func (a *agent) liftFence() {
	a.t.Helper()
	const fence = program.FenceKey + "app/"
	steps := []program.Step{{Op: program.OpSet, Key: fence, LockIndex: program.FenceMark}, {Op: program.OpDelete, Key: fence}}
	a.callStrong(&client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
}

// compact discards the history of the strong keyspace.
func (a *agent) compact() {
	a.t.Helper()
	a.callStrong(&client.StrongCall{Kind: client.CallCompact, Revision: a.callStrong(&client.StrongCall{Kind: client.CallStatus}).Revision})
}

// A server that has missed a move back still has the mount when a client creates the keyspace.
func TestCreationKeepsReturnedPrefixOpen(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		t.Run(fmt.Sprint("compacted=", compacted), func(t *testing.T) {
			onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, _ *agent) {
				s1.mustMove("app/")
				s1.liftFence()
				if compacted { // only this key shows that the prefix is in use
					wantError(t, s1.putNatively(DefaultKeyspace, "app/a", "1"), nil, "")
					s1.compact()
				}
				a1.recreate()
				_, err := a1.Node.StartEpoch(t.Context(), client.KeyspaceSpec{Name: DefaultKeyspace, Mode: client.StrongMode}, client.EpochOptions{})
				wantError(t, err, nil, "")
				wantError(t, s1.putNatively(DefaultKeyspace, "app/a", "2"), nil, "")
			})
		})
	}
}

// A restore that finds the keyspace must not overtake the call that is still creating it.
func TestEpochSetsMissingFence(t *testing.T) {
	onThreeAgents(t, func(t *testing.T, _ *nodetest.Cluster, s1, a1, _ *agent) {
		s1.mustMove("app/")
		s1.liftFence()
		s1.compact() // the keyspace now looks as it does just before it inherits the fence
		_, err := a1.Node.StartEpoch(t.Context(), client.KeyspaceSpec{Name: DefaultKeyspace, Mode: client.StrongMode}, client.EpochOptions{})
		wantError(t, err, nil, "")
		wantError(t, s1.putNatively(DefaultKeyspace, "app/a", "1"), client.ErrFrozen, "has moved")
	})
}

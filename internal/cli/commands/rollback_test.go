package commands

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// at prepares a command for the node of m.
func (bed *testbed) at(m *nodetest.Machine, args ...string) *command {
	return bed.command(args...).withEnv(map[string]string{"MESHKV_ADDR": m.Node.APIAddr()})
}

// pause lets two seconds pass, and returns the time in the middle.
func pause() string {
	nodetest.Settle(2 * time.Second)
	return display.Timestamp(time.Now().Add(-time.Second))
}

// numberedKeys returns the path of a file with count keys to import.
func numberedKeys(t *testing.T, count, valueBytes int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, "key%05d %0*d\n", i, valueBytes, i)
	}
	return writeFile(t, b.String())
}

func TestUndoAfterRestarts(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all, keys := bed.cluster.Form(nodetest.Shape{Agents: tier.Size(4, 20)}), tier.Size(600, 10_000)
		last := all[len(all)-1]
		bed.at(last, "import", "ks", numberedKeys(t, keys, 100)).must()
		want := bed.at(last, "ls", "ks", "-o", "raw").must()
		nodetest.Settle(time.Minute)
		bed.at(last, "del", "--prefix", "ks/key").must()
		pause()
		all[1].Crash()
		for _, m := range all {
			if m.Running() {
				m.Stop()
			}
		}
		all[0].Disk.Wipe() // the most senior keeper
		for _, m := range all {
			m.Start()
		}
		nodetest.AwaitReady(t, all...)
		start := time.Now()
		bed.at(last, "keyspace", "rollback", "ks", "--to", "55s").must()
		for _, m := range all {
			nodetest.Await(t, "the keys are back", func() bool { return bed.at(m, "ls", "ks", "-o", "raw").run().stdout == want })
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("the rollback took %v of virtual time", took)
		}
	})
}

func TestRollbackToTime(t *testing.T) {
	for _, keyspace := range []string{"eventual", "strong"} {
		t.Run(keyspace, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				m := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
				if keyspace == "strong" {
					bed.cluster.CreateStrong(keyspace, 1)
				}
				run := func(line string) result {
					return bed.at(m, strings.Fields(strings.ReplaceAll(line, "KS", keyspace))...).run()
				}
				expect := func(line string, code int, want string) result {
					t.Helper()
					r := run(line)
					if r.code != code || !regexp.MustCompile(want).MatchString(r.stdout+r.stderr) {
						t.Errorf("%s: got %+v, want code %d and %q", line, r, code, want)
					}
					return r
				}
				for _, args := range []string{"p/changed old", "p/deleted old", "p/same old", "other old", "p/expired old --ttl 10s", "p/lasting old --ttl 1h"} {
					expect("put KS/"+args, 0, "")
				}
				c := m.Client(nil)
				ks, _ := c.Keyspace(t.Context(), keyspace)
				bound := &client.PutOptions{Ephemeral: true}
				if keyspace == "strong" {
					r, err := c.StrongCall(t.Context(), keyspace, &client.StrongCall{Kind: client.CallGrant, TTL: 3600_000})
					if bound = (&client.PutOptions{Session: r.Session}); err != nil {
						t.Fatal(err)
					}
				}
				putBound := func(key string) {
					if _, err := ks.Put(t.Context(), key, []byte("mine"), bound); err != nil {
						t.Fatal(err)
					}
				}
				putBound("p/was-bound")
				good := pause()
				for _, line := range []string{"put KS/p/changed new", "put KS/p/added new", "put KS/other new", "del KS/p/deleted", "del KS/p/was-bound", "del KS/p/expired", "del KS/p/lasting"} {
					expect(line, 0, "")
				}
				putBound("p/is-bound")
				nodetest.Settle(20 * time.Second)
				bad := run("ls KS -o raw").stdout

				expect("history KS/p/ --since "+good, 0, `(?s)p/deleted +a1 +old +\(none\)\n.*p/added +a1 +\(none\) +new\n.*p/changed +a1 +old +new\n`)
				expect("history KS --since "+good+" --limit 2 -o raw", 0, "^p/is-bound\np/lasting\n.*more changes")
				expect("get KS/p/deleted --at "+good, 0, "^old\n$")
				expect("get KS/p/added --at "+good, codeNotFound, "")
				expect("export KS --at "+good, 0, `p/deleted`)
				expect("keyspace rollback KS --to 1h", codeError, "the history starts at 20")
				expect("keyspace rollback KS --to 2999-01-01T00:00:00Z", codeUsage, "in the future")
				expect("keyspace rollback KS --to yesterday", codeUsage, "a duration ago")
				expect("keyspace rollback KS-missing --to 1s", codeNotFound, "")
				rollback := "keyspace rollback KS --prefix p/ --to "
				expect(rollback+good+" --dry-run", 0, `(?s)put +p/changed +new +old\n.*skip +p/expired.*3 would be put, 1 deleted, 1 equal, 3 skipped`)
				asked := bed.at(m, "keyspace", "rollback", keyspace, "--to", good)
				asked.app.interactive = true
				if r := asked.run(); !strings.Contains(r.stderr, "not confirmed") || run("ls KS -o raw").stdout != bad {
					t.Errorf("without a confirmation: got %+v", r)
				}

				plan := decode[transfer.Plan](t, expect(rollback+good+" -o json", 0, "to undo").stdout)
				expect("ls KS -o raw", 0, "^other\np/changed\np/deleted\np/is-bound\np/lasting\np/same\n$")
				expect("get KS/other", 0, "new")
				expect("get KS/p/lasting -o json", 0, `"expires"`)
				expect(rollback+good, 0, "0 put, 0 deleted")
				pause()
				expect(rollback+display.Timestamp(plan.UndoTo), 0, "")
				if got := run("ls KS -o raw").stdout; got != bad {
					t.Errorf("after undoing the rollback: got %q, want %q", got, bad)
				}
			})
		})
	}
}

// The history commands need permissions only on the keys that they cover.
func TestHistoryWithPermissionsOnPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		bed.must("keyspace", "create", "strong", "--mode", "strong", admin)
		for _, ks := range []string{"eventual", "strong"} {
			token := writeFile(t, bed.must("token", ks, "--read", ks+"/p/", "--write", ks+"/p/", "--read", "missing/p/", "-o", "raw", admin))
			bed.must("put", ks+"/p/changed", "old", admin)
			bed.must("put", ks+"/p/lasting", "old", "--ttl", "1h", admin)
			good := pause()
			for _, key := range []string{"/other", "/p/added", "/p/changed", "/p/lasting"} {
				bed.must("put", ks+key, "new", admin)
			}
			for _, c := range []struct {
				line string
				code int
				want string
			}{
				{"history KS/p/ -o raw --since TIME", codeOK, "p/lasting\np/changed\np/added\n"},
				{"get KS/p/changed --at TIME", codeOK, "old\n"},
				{"keyspace rollback KS --prefix p/ --to TIME", codeOK, "2 put, 1 deleted, 0 equal"},
				{"keyspace rollback missing --prefix p/ --to TIME", codeNotFound, ""},
				{"history KS --since TIME", codeDenied, ""},
				{"get KS/other --at TIME", codeDenied, ""},
				{"export KS --at TIME", codeDenied, ""},
				{"keyspace rollback KS --to TIME", codeDenied, ""},
				{"keyspace rollback KS --prefix p --to TIME", codeDenied, ""},
			} {
				args := strings.Fields(strings.NewReplacer("KS", ks, "TIME", good).Replace(c.line))
				r := bed.meshkv(append(args, "--token-file", token, "--addr", "https://"+server.http)...)
				if r.code != c.code || !strings.Contains(r.stdout, c.want) {
					t.Errorf("%v: got %+v, want code %d and %q", args, r, c.code, c.want)
				}
			}
			if got := bed.must("get", ks+"/p/changed", admin) + bed.must("get", ks+"/other", admin); got != "old\nnew\n" {
				t.Errorf("%s: got the values %q after the rollback", ks, got)
			}
		}
	})
}

// A typedAnswer is a terminal at which the user answers after something else has happened.
type typedAnswer func() string

func (a typedAnswer) Read(p []byte) (int, error) { return copy(p, a()+"\n"), io.EOF }

func TestRollbackKeepsStrongKeysThatChangeAfterThePlan(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
		bed.cluster.CreateStrong("ks", 1)
		run := func(line string) result { return bed.at(m, strings.Fields(line)...).run() }
		n := 0
		for _, ttl := range []string{"", " --ttl 1h"} {
			for _, c := range []struct {
				meanwhile, conflict string
			}{
				{"put P/changed mine", "changed"},
				{"del P/changed", "changed"},
				{"put P/deleted mine", "deleted"},
				{"put P/added mine", "added"},
				{"put P/same mine", ""},
				{"put P/unplanned mine", ""},
			} {
				n++
				prefix := fmt.Sprintf("p%02d", n)
				do := func(lines ...string) {
					for _, line := range lines {
						if r := run(strings.ReplaceAll(line, "P", "ks/"+prefix)); r.code != 0 {
							t.Errorf("%s: got %+v", line, r)
						}
					}
				}
				values := func() (all string) {
					for _, key := range []string{"added", "changed", "deleted", "same", "unplanned"} {
						all += key + "=" + run("get ks/"+prefix+"/"+key).stdout
					}
					return all
				}
				do("put P/changed old"+ttl, "put P/deleted old", "put P/same old")
				good := pause()
				do("put P/changed new", "del P/deleted", "put P/added new")

				asked := bed.at(m, "keyspace", "rollback", "ks", "--prefix", prefix, "--to", good)
				asked.app.interactive, asked.app.stdin = true, typedAnswer(func() string {
					do(c.meanwhile)
					return "ks"
				})
				r, after := asked.run(), values()
				want := map[string]string{"added": "", "changed": "old\n", "deleted": "old\n", "same": "old\n"}
				words := strings.Fields(c.meanwhile)
				want[strings.TrimPrefix(words[1], "P/")] = map[string]string{"put": "mine\n"}[words[0]]
				ok := r.code == 0
				if c.conflict != "" {
					ok = r.code == codeConflict && regexp.MustCompile(fmt.Sprintf(`skip +%s/%s .*changed since`, prefix, c.conflict)).MatchString(r.stdout)
				}
				if !ok || after != fmt.Sprintf("added=%schanged=%sdeleted=%ssame=%sunplanned=%s", want["added"], want["changed"], want["deleted"], want["same"], want["unplanned"]) {
					t.Errorf("%s%s: got %+v and the values %q", c.meanwhile, ttl, r, after)
				}
			}
		}
	})
}

// The time that a rollback prints for undoing it is valid only at the node whose history it read.
func TestUndoOfRollbackWithSkewedClocks(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		senior, fast := all[0], all[1]
		fast.SkewClock(5 * time.Second)
		bed.at(fast, "put", "ks/k", "first").must()
		pause()
		senior.Stop()
		bed.at(fast, "put", "ks/k", "good").must()
		pause()
		good := display.Timestamp(fast.Now())
		nodetest.Settle(10 * time.Second)
		bed.at(fast, "put", "ks/k", "bad").must()
		senior.Start()
		nodetest.AwaitReady(t, all...)
		pause()
		r := bed.at(fast, "keyspace", "rollback", "ks", "--to", good).run()
		_, undoTo, _ := strings.Cut(r.stderr, "repeat it with --to ")
		if got := bed.at(fast, "get", "ks/k").must(); got != "good\n" {
			t.Fatalf("got %q after %+v", got, r)
		}
		nodetest.Settle(10 * time.Second)
		bed.at(fast, "keyspace", "rollback", "ks", "--to", strings.TrimSpace(undoTo)).must()
		if got := bed.at(fast, "get", "ks/k").must(); got != "bad\n" {
			t.Errorf("got %q after undoing the rollback", got)
		}
	})
}

func TestTimestampAtWrongClock(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		for skew, want := range map[time.Duration]string{2 * time.Hour: "is 2h0m0s ahead of", -time.Minute: "is 1m0s behind", 500 * time.Millisecond: ""} {
			name := fmt.Sprint("n", skew.Milliseconds())
			m := bed.cluster.Start(node.Config{Name: name, Server: true, BootstrapServers: []string{name}})
			m.Stop()
			m.SkewClock(skew)
			nodetest.Settle(2 * time.Minute)
			m.Start()
			nodetest.AwaitReady(t, m)
			bed.at(m, "keyspace", "create", "strong", "--mode", "strong", "--voters", "1").must()
			for _, keyspace := range []string{"eventual", "strong"} {
				bed.at(m, "put", keyspace+"/k", "good").must()
				nodetest.Settle(time.Minute)
				stamp := display.Timestamp(m.Now())
				pause()
				bed.at(m, "put", keyspace+"/k", "bad").must()
				pause()
				for _, command := range []string{
					"get %s/k --at", "get %s/missing --at", "export %s --at", "history %s --since", "undo %s --dry-run --since",
					"undo %s --dry-run --since 30s --until", "keyspace rollback %s --dry-run --to",
				} {
					for when, warns := range map[string]bool{stamp: want != "", stamp + "@" + name: false, "10s": false} {
						args := append(strings.Fields(fmt.Sprintf(command, keyspace)), when)
						r := bed.at(m, args...).run()
						n := strings.Count(r.stderr, "warning: the clock of node "+name)
						if r.code != 0 && r.code != codeNotFound || warns && (n != 1 || !strings.Contains(r.stderr, want)) || !warns && n != 0 {
							t.Errorf("%s, with a skew of %v: got %+v", args, skew, r)
						}
					}
				}
			}
		}
	})
}

func TestRollbackOfDataTypes(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Agents: 1})[0]
		ks, _ := m.Client(nil).Keyspace(t.Context(), "ks")
		update := func(changes ...client.Change) {
			if _, err := ks.Update(t.Context(), changes, nil); err != nil {
				t.Fatal(err)
			}
		}
		write := func(name string, n int64) {
			update(
				client.Change{Verb: client.VerbCounterAdd, Key: "counter", N: n},
				client.Change{Verb: client.VerbSetAdd, Key: "set", Path: []string{name}},
				client.Change{Verb: client.VerbMapPut, Key: "map", Path: []string{"field"}, Value: []byte(name)},
				client.Change{Verb: client.FlagVerb(false, n == 5), Key: "flag"},
				client.Change{Verb: client.VerbLogAppend, Key: "log", Value: []byte(name)},
			)
		}
		body := func(args ...string) string {
			lines := strings.Split(bed.at(m, append(args, "ks", "--partial")...).must(), "\n")
			return strings.Join(lines[1:len(lines)-2], "\n") // without the header and the trailer
		}
		write("good", 5)
		for i := range 40 { // a map that spans pages
			update(client.Change{Verb: client.VerbMapPut, Key: "large", Path: []string{fmt.Sprint(i)}, Value: make([]byte, 60<<10)})
		}
		want, good := body("export"), pause()
		write("bad", 7)
		update(client.Change{Verb: client.VerbDelete, Key: "large"})
		if got := bed.at(m, "history", "ks", "--since", "1h").must(); !regexp.MustCompile(`counter 5 +counter 12\n`).MatchString(got) {
			t.Errorf("got the changes\n%s", got)
		}
		if body("export", "--at", good) != want {
			t.Error("the export of the past differs from the earlier export")
		}
		if got := bed.at(m, "keyspace", "rollback", "ks", "--to", good).must(); !regexp.MustCompile(`skip +log .*\(a log\)`).MatchString(got) || body("export") != want {
			t.Errorf("the rollback has not restored the earlier export; it printed\n%s", got)
		}
	})
}

func TestRollbackKeepsRenewedAndEphemeralElements(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Agents: 1})[0]
		ks, _ := m.Client(nil).Keyspace(t.Context(), "ks")
		add := func(key, element string, ttl time.Duration, ephemeral bool) {
			change := client.Change{Verb: client.VerbSetAdd, Key: key, Path: []string{element}, TTL: ttl, Ephemeral: ephemeral}
			if _, err := ks.Update(t.Context(), []client.Change{change}, nil); err != nil {
				t.Fatal(err)
			}
		}
		add("set", "lasting", 0, false)
		add("set", "renewed", 3*time.Second, false)
		bed.at(m, "put", "ks/retyped", "plain").must()
		good := pause()
		add("set", "renewed", time.Hour, false)
		add("set", "bad", 0, false)
		bed.at(m, "del", "ks/retyped").must()
		add("retyped", "bound", 0, true)
		pause()
		bed.at(m, "keyspace", "rollback", "ks", "--to", good).must()
		var got []string
		for _, key := range []string{"retyped", "set"} {
			for e, err := range ks.Elements(t.Context(), key, &client.ElementsOptions{Type: client.TypeSet}) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, e.Path...)
			}
		}
		if got := strings.Join(got, " "); got != "bound lasting renewed" {
			t.Errorf("got the elements %s", got)
		}
	})
}

func TestPastHasPages(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		bed.cluster.CreateStrong("strong", 1)
		count, valueBytes := tier.Size(200, 10_500), tier.Size(10_000, 1) // a page ends at a size, or at a count
		for _, keyspace := range []string{"eventual", "strong"} {
			bed.at(m, "import", keyspace, numberedKeys(t, count, valueBytes)).must()
			good := pause()
			bed.at(m, "del", "--prefix", keyspace+"/key000").must()
			if got := bed.at(m, "history", keyspace, "--since", "1h", "-o", "raw").must(); strings.Count(got, "\n") != count+100 {
				t.Errorf("%s: got %d changes, want %d", keyspace, strings.Count(got, "\n"), count+100)
			}
			if got := bed.at(m, "keyspace", "rollback", keyspace, "--to", good).must(); !strings.Contains(got, "100 put, 0 deleted, "+display.Thousands(count-100)+" equal") {
				t.Errorf("%s: got %s", keyspace, got)
			}
		}
	})
}

// A nodeV04 answers like a node of version 0.4, which cannot plan an undo.
type nodeV04 struct {
	remote.Node
	secured bool
}

func (n nodeV04) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	switch {
	case c.Op != client.OpPlanUndo && c.Op != client.OpUndo:
		return n.Node.Call(ctx, c)
	case n.secured:
		return client.Reply{}, fmt.Errorf("%w: clients may not make this request: operation %d is for nodes of the cluster only, or is unknown to this node", client.ErrDenied, c.Op)
	}
	return client.Reply{}, fmt.Errorf("%w: this node does not know the operation operation %d", client.ErrBadRequest, c.Op)
}

func TestRollbackDuringUpgrade(t *testing.T) {
	inBothModes(t, func(t *testing.T, _, s shell, strong bool) {
		old := func(line string) *command {
			c := s.bed.at(s.m, strings.Fields(line)...)
			dial := c.app.dial
			c.app.dial = func(ctx context.Context, addrs string, o *client.DialOptions) (remote.Node, error) {
				n, err := dial(ctx, addrs, o)
				return nodeV04{Node: n, secured: strong}, err
			}
			return c
		}
		s.do("put ks/a old", "put ks/b old --ttl 1h", "put ks/c old --ttl 3s")
		good := pause()
		s.do("del ks/a", "put ks/b bad", "put ks/c renewed", "put ks/d bad")
		pause()
		old("undo ks --since "+good).run().expect(t, codeUsage, "version 0.4", "keyspace rollback")
		if strong {
			asked := old("keyspace rollback ks --to " + good)
			asked.app.interactive, asked.app.stdin = true, typedAnswer(func() string {
				s.do("put ks/d mine")
				return "ks"
			})
			asked.run().expect(t, codeConflict, "has changed")
			s.values("b=bad c=renewed d=mine")
		}
		old("keyspace rollback ks --to "+good).run().expect(t, codeOK, "version 0.4", "2 put, 1 deleted, 0 equal, 1 skipped")
		s.values("a=old b=old c=renewed")
	})
}

package commands

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	strongprogram "github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A shell runs command lines at one machine. The words of a line need no quotes.
type shell struct {
	bed *testbed
	m   *nodetest.Machine
}

// expect fails the test unless the line exits with the code, and its output matches want.
func (s shell) expect(line string, code int, want string) result {
	s.bed.t.Helper()
	nodetest.Settle(10 * time.Millisecond) // the history tells changes apart by their millisecond
	r := s.bed.at(s.m, strings.Fields(line)...).run()
	if r.code != code || !regexp.MustCompile(want).MatchString(r.stdout+r.stderr) {
		s.bed.t.Errorf("%s: got code %d and\n%s%s\nwant code %d and %q", line, r.code, r.stdout, r.stderr, code, want)
	}
	return r
}

func (s shell) do(lines ...string) {
	s.bed.t.Helper()
	for _, line := range lines {
		s.expect(line, codeOK, "")
	}
}

// values checks the keys of the keyspace "ks", which are given as "key=value key=value".
func (s shell) values(want string) {
	s.bed.t.Helper()
	nodetest.Settle(time.Second)
	var got []string
	for _, key := range strings.Fields(s.bed.at(s.m, "ls", "ks", "-o", "raw").must()) {
		got = append(got, key+"="+strings.TrimSpace(s.bed.at(s.m, "get", "ks/"+key).must()))
	}
	if got := strings.Join(got, " "); got != want {
		s.bed.t.Errorf("got the values %s, want %s", got, want)
	}
}

// suggestedUndo returns the arguments of the first undo command after the given text in output.
func suggestedUndo(t *testing.T, output, after string) string {
	t.Helper()
	m := regexp.MustCompile(`(?s)` + after + `.*?meshkv (undo [^\n]*)`).FindStringSubmatch(output)
	if m == nil {
		t.Fatalf("there is no undo command after %q in\n%s", after, output)
	}
	return m[1]
}

// inBothModes runs test on a server and an agent, with an eventual and with a strong keyspace "ks".
func inBothModes(t *testing.T, test func(t *testing.T, server, agent shell, strong bool)) {
	for _, mode := range []string{"eventual", "strong"} {
		t.Run(mode, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
				if mode == "strong" {
					bed.cluster.CreateStrong("ks", 1)
				}
				test(t, shell{bed, all[0]}, shell{bed, all[1]}, mode == "strong")
			})
		})
	}
}

func TestUndoSelectsChanges(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a old", "put ks/ab old", "put ks/beat 1", "put ks/c old", "put ks/d old")
		since := " --since " + pause()
		agent.do("del ks/a", "del ks/ab", "del ks/beat", "put ks/c bad", "put ks/new bad")
		until := " --until " + pause()
		server.do("put ks/beat 2", "del ks/d")
		const bad = "beat=2 c=bad new=bad"

		for line, want := range map[string]string{
			"undo ks":                           "pass --since",
			"undo ks --exact" + since:           "needs a key",
			"undo ks --client=" + since:         "is empty",
			"undo ks --until 1h" + since:        "before its start",
			"undo ks --since 1s@a --until 1s@b": "different nodes",
			"undo ks --since 2999-01-01T00:00Z": "in the future",
		} {
			agent.expect(line, codeUsage, want)
		}
		agent.expect("undo missing --since 1s", codeNotFound, "")
		for selection, want := range map[string]string{
			"ks":                     "5 would be put, 1 deleted, 0 equal, 0 skipped",
			"ks --deletes":           "3 would be put, 0 deleted, 0 equal, 1 skipped",
			"ks --node s1":           "1 would be put, 1 deleted, 0 equal, 0 skipped",
			"ks --client nobody":     "0 would be put, 0 deleted",
			"ks/a":                   "2 would be put, 0 deleted",
			"ks/a --exact":           "1 would be put, 0 deleted",
			"ks --node a1 --deletes": "2 would be put, 0 deleted, 0 equal, 1 skipped",
		} {
			agent.expect("undo --dry-run "+selection+since, codeOK, want)
		}
		agent.values(bad)

		r := agent.expect("undo ks"+since+until, codeOK, `(?s)skip +beat +2 +\(it has changed since\).*3 put, 1 deleted, 0 equal, 1 skipped`)
		agent.values("a=old ab=old beat=2 c=old")
		agent.expect("undo ks"+since+until, codeOK, "0 put, 0 deleted, 4 equal, 1 skipped")
		agent.do("put ks/later healthy", suggestedUndo(t, r.stderr, "to undo this"))
		agent.values("beat=2 c=bad later=healthy new=bad")
	})
}

// A change and its undo cancel out, so they do not keep a later undo from an earlier change.
func TestUndosInSeries(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a good", "put ks/b good")
		first := " --node a1 --since " + pause()
		agent.do("del ks/a", "put ks/b bad")
		first += " --until " + pause()
		second := " --node a1 --since " + pause()
		agent.do("put ks/a worse", "put ks/b worse")
		second += " --until " + pause()

		server.do("undo ks" + second)
		r := server.expect("undo ks"+first, codeOK, "2 put, 0 deleted, 0 equal, 0 skipped")
		server.values("a=good b=good")
		server.do(suggestedUndo(t, r.stderr, "to undo this"))
		server.values("b=bad")
		server.do("put ks/b healthy")
		server.expect("undo ks"+first, codeOK, "1 put, 0 deleted, 0 equal, 1 skipped")
		server.values("a=good b=healthy")
	})
}

// The command that history prints reverts a whole burst, even if only its end is listed. A rollback
// to the time of its first change would not, and says so.
func TestHistoryPrintsUndoCommand(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/app/a 1", "put ks/app/b 2", "put ks/app/c 3", "put ks/jobs/1 x")
		pause()
		agent.do("del ks/app/a", "del ks/jobs/1", "del ks/app/b", "put ks/app/new 4", "del ks/app/c")
		command := suggestedUndo(t, agent.expect("history ks --since 1m --limit 1", codeOK, "more changes").stderr, "3 deletes under app/ at a1")
		first := regexp.MustCompile(`--since (\S+)`).FindStringSubmatch(command)[1]
		agent.expect("keyspace rollback ks --dry-run --to "+first, codeOK, "keeps 1 change made at that time")

		response, err := agent.m.HTTPClient().Get("http://" + agent.m.Node.APIAddr() + "/v1/bursts/ks?since=1m")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		var page struct{ Bursts []struct{ Command string } }
		if err := json.NewDecoder(response.Body).Decode(&page); err != nil || len(page.Bursts) == 0 || page.Bursts[0].Command != "meshkv "+command {
			t.Errorf("the web UI gets %+v, %v; want %s", page, err, command)
		}
		agent.do(command)
		agent.values("app/a=1 app/b=2 app/c=3 app/new=4")
	})
}

func TestHistoryShowsClientAndDiff(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		bed.must("keyspace", "create", "strong", "--mode", "strong", admin)
		const site = "# Managed in git. Do not edit on the host. Owner: platform team.\nserver {\n  root /srv/%s;\n}\n"
		for _, ks := range []string{"eventual", "strong"} {
			as := func(name string, grants ...string) []string {
				token := bed.must(append([]string{"token", name + ks, "-o", "raw", admin}, grants...)...)
				return []string{"--token-file", writeFile(t, token), "--addr", "https://" + server.http}
			}
			deploy, reader := as("deploy-", "--read", ks, "--write", ks), as("reader-", "--read", ks)
			bed.must("put", ks+"/site", fmt.Sprintf(site, "GOOD"), admin)
			since := pause()
			bed.must(append([]string{"put", ks + "/site", fmt.Sprintf(site, "BAD")}, deploy...)...)
			bed.must("put", ks+"/other", "healthy", admin)

			undo := []string{"undo", ks, "--since", since, "--client", "deploy-" + ks}
			bed.meshkv("history", ks, "--since", since, admin).expect(t, codeOK, "deploy-"+ks+"@host-1", "-  root /srv/GOOD;", "+  root /srv/BAD;", "--client deploy-"+ks)
			bed.meshkv("history", ks+"/site", admin).expect(t, codeOK, "-  root /srv/GOOD;", "+  root /srv/BAD;")
			bed.meshkv("undo", ks, "--since", since, "--client", "deplyo", admin).expect(t, codeOK, `no change by client "deplyo"`, "deploy-"+ks)
			bed.meshkv(append(undo, reader...)...).expect(t, codeDenied, "-  root /srv/BAD;", "+  root /srv/GOOD;")
			bed.meshkv(append(undo, deploy...)...).expect(t, codeOK, "1 put, 0 deleted", "--client deploy-"+ks+"+undo-")
		}
	})
}

// redisCommand executes a Redis command on a strong keyspace, and reports whether its condition held.
func redisCommand(t *testing.T, c *client.Client, keyspace, line string) bool {
	t.Helper()
	var args [][]byte
	for _, word := range strings.Fields(line) {
		args = append(args, []byte(word))
	}
	plan, err := rediscmd.Translate(args)
	if err != nil {
		t.Fatal(err)
	}
	r, err := c.StrongCall(t.Context(), keyspace, &client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: plan.Steps}})
	if err != nil {
		t.Fatal(err)
	}
	return r.Outcome.Results[0].Status == strongprogram.OK
}

func TestRollbackKeepsRedisLocks(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
		bed.cluster.CreateStrong("ks", 1)
		c := s.m.Client(nil)
		redis := func(lines ...string) {
			for _, line := range lines {
				redisCommand(t, c, "ks", line)
			}
		}
		redis("SET cache good PX 600000", "SET once good NX", "SET lock:a first NX PX 600000", "SET lock:c first NX EX 600", "PEXPIRE lock:c 700000")
		good := pause()
		redis("DEL cache once lock:a lock:c", "SET lock:a second NX PX 600000", "SET lock:b second NX PX 600000")
		s.expect("keyspace rollback ks --to "+good, codeOK, `(?s)skip +lock:a +second +\(a lock.*2 put, 0 deleted, 0 equal, 3 skipped`)
		s.values("cache=good lock:a=second lock:b=second once=good")

		redis("SET lock:a second XX PX 600000") // some clients renew a lock in this way
		good = pause()
		redis("DEL lock:a", "SET lock:a third NX PX 600000", "SET lock:a third XX PX 600000")
		s.expect("keyspace rollback ks --to "+good, codeOK, `skip +lock:a +third +\(a lock`)

		redis("SETNX lock:d first") // older clients set the TTL separately
		good = pause()
		redis("EXPIRE lock:d 600", "DEL lock:d")
		s.expect("keyspace rollback ks --to "+good, codeOK, `skip +lock:d .*may be a lock`)
	})
}

func TestRollbackListsExpiredKeys(t *testing.T) {
	inBothModes(t, func(t *testing.T, _, s shell, _ bool) {
		s.do("put ks/a old", "put ks/beat 1 --ttl 5s", "put ks/gone 1 --ttl 9500ms")
		good := pause()
		nodetest.Settle(10 * time.Second)
		s.do("put ks/beat 2 --ttl 1h", "del ks/a", "put ks/new bad")
		s.expect("keyspace rollback ks -o json --to "+good, codeOK, `"left":2,.*"key":"a".*"key":"beat"[^}]*has expired.*"key":"gone"[^}]*has expired.*"key":"new"`)
		s.values("a=old beat=2")
	})
}

// The request that a plan returns passes through the client, so the node cannot rely on it.
func TestUndoChecksPinnedRequest(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3})
		bed.cluster.CreateStrong("ks", 3)
		c := all[0].Client(nil)
		run := func(steps ...strongprogram.Step) {
			if _, err := c.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: steps}}); err != nil {
				t.Fatal(err)
			}
			pause()
		}
		call := func(op client.Operation, prefix string, o client.PastOptions) (client.Past, error) {
			return reply.Document[client.Past](c.Call(t.Context(), &client.Call{Op: op, Keyspace: "ks", Key: prefix, Past: &o}))
		}
		fence := strongprogram.Step{Op: strongprogram.OpSet, Key: strongprogram.FenceKey + "moved/", LockIndex: strongprogram.FenceMark}
		run(fence)
		since := client.Moment{At: time.Now(), Node: "s1"}
		run(fence, strongprogram.Step{Op: strongprogram.OpDelete, Key: fence.Key})

		if p, err := call(client.OpPlanUndo, "app/", client.PastOptions{Moment: since, Undo: new(undo.Request)}); err != nil || len(p.Undo.Request.Fences) > 0 {
			t.Errorf("a plan for another prefix reveals the fence: %+v, %v", p.Undo, err)
		}
		pinned := &undo.Request{Pinned: true, Write: undo.Write{ID: "x"}}
		if p, err := call(client.OpUndo, "", client.PastOptions{Moment: since, Undo: pinned}); err != nil || len(p.Undo.Keys) != 1 || p.Undo.Keys[0].Reason != undo.Fenced {
			t.Errorf("an undo does not skip the fence, which only an admin may set: %+v, %v", p.Undo, err)
		}

		p, err := call(client.OpChangesSince, "", client.PastOptions{Moment: client.Moment{Ago: time.Hour}, Limit: 1})
		if since.Node = map[bool]string{true: "s2", false: "s1"}[p.Node == "s1"]; err != nil || p.Next == "" {
			t.Fatalf("got %+v, %v", p, err)
		}
		if _, err := call(client.OpPlanUndo, "", client.PastOptions{Moment: since, Cursor: p.Next, Undo: pinned}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("with the cursor of another server: got %v", err)
		}
	})
}

// The command that finishes an undo must not select the writes that were made since its plan.
func TestStoppedUndoCanBeFinished(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("put ks/a too-long")
		since := pause()
		s.do("del ks/a", "put ks/b bad", "keyspace set ks --max-value 4")
		r := s.expect("undo ks --since "+since, codeError, `key "a"`)
		_, flags, _ := strings.Cut(r.stderr, "repeat the command with ")
		flags, _, _ = strings.Cut(flags, "\n")
		s.do("keyspace set ks --max-value 1KiB", "put ks/c healthy", "undo ks "+flags)
		s.values("a=too-long c=healthy")
	})
}

func TestRollbackUsesLastDeadline(t *testing.T) {
	inBothModes(t, func(t *testing.T, _, s shell, _ bool) {
		s.do("put ks/expire cart --ttl 5s", "put ks/put cart --ttl 5s")
		good := pause()
		s.do("expire ks/expire 1h", "put ks/put cart --ttl 1h")
		nodetest.Settle(10 * time.Second)
		s.do("del ks/expire", "del ks/put", "keyspace rollback ks --to "+good)
		s.values("expire=cart put=cart")
		e := decode[struct{ Expires time.Time }](t, s.expect("get ks/put -o json", codeOK, "").stdout)
		if left := time.Until(e.Expires); left < 59*time.Minute || left > time.Hour {
			t.Errorf("the key expires in %v", left)
		}
	})
}

func TestUndoOfRunawayWriterDeletesFirst(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("put ks/a old", "put ks/b old", "put ks/c old", "keyspace set ks --max-keys 3 --rate 1")
		good := pause()
		for _, line := range []string{"del ks/a", "del ks/b", "del ks/c", "put ks/x bad", "put ks/y bad", "put ks/z bad"} {
			s.do(line)
			pause()
		}
		s.expect("undo ks --since "+good, codeOK, "3 put, 3 deleted")
		s.values("a=old b=old c=old")
	})
}

func TestUndoWhileWriterIsUnreachable(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 3})
		s, edge := shell{bed, all[0]}, shell{bed, all[2]}
		edge.do("counter add ks/bytes 1000000", "put ks/k good")
		good := pause()
		bed.cluster.Net.Isolate("a3")
		s.do("del ks/bytes", "put ks/k bad")
		unseen := []client.Change{{Verb: client.VerbCounterAdd, Key: "bytes", N: 1}, {Verb: client.VerbPut, Key: "k", Value: []byte("unseen")}}
		if _, err := client.NewKeyspace(edge.m.Client(nil), "ks").Update(t.Context(), unseen, nil); err != nil {
			t.Fatal(err)
		}
		s.expect("undo ks --since "+good, codeOK, "(?s)2 put.*unreachable: a3;")
		bed.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", all...)
		s.expect("counter get ks/bytes", codeOK, "^1000001\n$")
		s.expect("get ks/k --siblings", codeOK, "(?s)good.*unseen")
	})
}

func TestSidesOfPartitionRepairOneCounter(t *testing.T) {
	for name, c := range map[string]struct {
		atA, atB []string // THEN is the time before the mistake
		want     string
	}{
		"an undo and a reset":        {[]string{"undo ks --since THEN"}, []string{"counter reset ks/n"}, "0"},
		"a reset on one side":        {[]string{"counter reset ks/n", "undo ks --since THEN"}, []string{"counter add ks/n 3", "undo ks --since THEN"}, "100"},
		"a delete on each side":      {[]string{"del ks/n", "undo ks --since THEN"}, []string{"del ks/n", "keyspace rollback ks --to THEN"}, "100"},
		"an add after a side's undo": {[]string{"del ks/n", "undo ks --since THEN"}, []string{"undo ks --since THEN", "counter add ks/n 3"}, "103"},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 2})
				a, b := shell{bed, all[0]}, shell{bed, all[1]}
				b.do("counter add ks/n 100")
				then := pause()
				b.do("counter add ks/n 20")
				pause()
				bed.cutOff("a2", "a1")
				for side, commands := range map[shell][]string{a: c.atA, b: c.atB} {
					for _, command := range commands {
						side.expect(strings.ReplaceAll(command, "THEN", then), codeOK, "")
					}
				}
				bed.cluster.Net.Heal()
				nodetest.AwaitConverged(t, "ks", all...)
				a.expect("counter get ks/n", codeOK, "^"+c.want+"\n$")
			})
		})
	}
}

func TestUndoAcrossGap(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 1})
		s := shell{bed, all[0]}
		s.do("put ks/a old", "put ks/b old", "keyspace set ks --history 0")
		early := pause()
		s.do("del ks/a", "keyspace set ks --history 1h")
		pause()
		s.do("del ks/b")
		s.expect("keyspace rollback ks --to "+early, codeError, "no history")
		s.values("")
		s.expect("undo ks --since "+early, codeError, `(?s)1 put.*lacks the changes before 20.*incomplete`)
		s.values("b=old")
	})
}

func TestUndoSkipsKeysThatChangeAfterThePlan(t *testing.T) {
	inBothModes(t, func(t *testing.T, _, s shell, _ bool) {
		s.do("put ks/a old", "put ks/b old", "put ks/c old")
		since := pause()
		s.do("del ks/a", "del ks/b", "del ks/c")
		asked := s.bed.at(s.m, "undo", "ks", "--since", since, "-o", "json")
		asked.app.interactive, asked.app.stdin = true, typedAnswer(func() string {
			s.do("put ks/b mine", "put ks/c mine", "del ks/c", "put ks/d mine")
			return "ks"
		})
		if done := decode[transfer.Plan](t, asked.must()); done.Put != 1 || done.Left != 2 || display.Timestamp(done.To) != since {
			t.Errorf("got %+v", done)
		}
		s.values("a=old b=mine d=mine")
	})
}

package commands

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// counters are a revision, a fencing token and a lease ID of one strong keyspace.
type counters [3]uint64

// issueCounters writes a key, and takes and releases a lock.
func issueCounters(t *testing.T, c client.StrongCaller, keyspace string) counters {
	t.Helper()
	call := func(sc client.StrongCall) client.StrongReply {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		r, err := c.StrongCall(ctx, keyspace, &sc)
		if err != nil {
			t.Fatalf("call of kind %d in %s: %v", sc.Kind, keyspace, err)
		}
		return r
	}
	lease := call(client.StrongCall{Kind: client.CallGrant, TTL: 10_000}).Session
	token := call(client.StrongCall{Kind: client.CallAcquire, Name: "job", Session: lease, Claim: 1, Mode: client.Exclusive, Try: true}).Token
	call(client.StrongCall{Kind: client.CallRevoke, Session: lease})
	put := call(client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "counters"}}}}})
	return counters{put.Revision, uint64(token), uint64(lease)}
}

func (c counters) mustExceed(t *testing.T, what string, before counters) counters {
	t.Helper()
	for i := range c {
		if c[i] <= before[i] || c[i] >= 1<<53 {
			t.Errorf("%s: revision, token and lease ID are %d, want above %d and below 2^53", what, c, before)
			break
		}
	}
	return c
}

// on runs a command against the machine's node.
func (bed *testbed) on(m *nodetest.Machine, args ...string) result {
	bed.t.Helper()
	return bed.meshkv(append(args, "--addr", m.Node.APIAddr())...)
}

func (bed *testbed) mustOn(m *nodetest.Machine, args ...string) string {
	bed.t.Helper()
	return bed.must(append(args, "--addr", m.Node.APIAddr())...)
}

func awaitFailed(t *testing.T, at *nodetest.Machine, count int) {
	t.Helper()
	nodetest.Await(t, "members are listed as failed", func() bool {
		members, _ := at.Node.Members(t.Context())
		return len(slices.DeleteFunc(members, func(m client.Member) bool { return m.Status != client.MemberFailed })) == count
	})
}

func replaceDisks(machines ...*nodetest.Machine) {
	for _, m := range machines {
		m.Crash()
		m.Disk.Wipe()
	}
	for _, m := range machines {
		m.Start()
	}
	nodetest.Settle(10 * time.Second)
}

// Two of three servers return with empty disks, so all names are alive. One command recovers
// the placement table, a shared log and a keyspace with its own log.
func TestRecoverAfterDisksWereReplaced(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3})
		s1, s2 := all[0], all[1]
		bed.cluster.CreateStrong("jobs", 3)
		bed.mustOn(s1, "keyspace", "create", "own", "--mode", "strong", "--own-log")
		bed.mustOn(s1, "put", "jobs/k", "v")
		before := issueCounters(t, s1.Node, "jobs")
		if out := bed.mustOn(s1, "recover"); !strings.Contains(out, "nothing to recover") {
			t.Errorf("recover in a healthy cluster printed %q", out)
		}
		nodetest.Settle(2 * time.Second)
		replaceDisks(all[1:]...)

		plan := decode[client.Recovery](t, bed.mustOn(s2, "recover", "--dry-run", "-o", "json"))
		if len(plan.Groups) != 3 || plan.Groups[0].Name != systemGroup {
			t.Fatalf("plan = %+v, want three groups, the placement table first", plan)
		}
		for _, g := range plan.Groups {
			if g.Survivor != "s1" || len(g.Lost) != 2 || g.Done {
				t.Errorf("plan = %+v, want s1 as the survivor and two lost voters", g)
			}
		}
		if r := bed.on(s2, "recover"); r.code != codeUsage || !strings.Contains(r.stderr, "will be lost") || !strings.Contains(r.stderr, "only partitioned") {
			t.Errorf("recover without --yes: got %+v, want the plan and code %d", r, codeUsage)
		}
		if r := bed.on(s1, "keyspace", "recover", "jobs", "--survivor", "s1", "--yes"); r.code != codeUnavailable || !strings.Contains(r.stderr, "'meshkv recover'") {
			t.Errorf("keyspace recover before the placement table: got %+v, want a pointer to meshkv recover", r)
		}
		s2.SkewClock(2 * time.Hour)
		if r := bed.on(s2, "recover", "--yes"); r.code != codeConflict || !strings.Contains(r.stderr, "clock") {
			t.Errorf("recover with a wrong clock: got %+v, want code %d", r, codeConflict)
		}

		bed.mustOn(all[2], "recover", "--yes")
		if got := bed.mustOn(all[2], "get", "jobs/k"); strings.TrimSpace(got) != "v" {
			t.Errorf("jobs/k = %q after the recovery", got)
		}
		issueCounters(t, s1.Node, "jobs").mustExceed(t, "recovered", before)
		bed.mustOn(s2, "put", "own/k", "v")
		if out := bed.mustOn(s1, "recover", "--yes"); !strings.Contains(out, "nothing to recover") {
			t.Errorf("the second recover printed %q", out)
		}
		for _, name := range []string{systemGroup, "jobs", "own"} {
			nodetest.AwaitVoters(t, name, 3, all...)
		}
	})
}

func TestRecoverPicksTheMostRecentSurvivor(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 5})
		s1, s2 := all[0], all[1]
		bed.cluster.CreateStrong("jobs", 5)
		s1.Stop()
		nodetest.Settle(3 * time.Second)
		bed.mustOn(s2, "put", "jobs/late", "v")
		nodetest.Settle(time.Second)
		for _, m := range all[2:] {
			m.Crash()
		}
		nodetest.Settle(2 * time.Second)
		// The lost servers are only suspected so far, and may still answer.
		if _, err := s2.Node.Recover(t.Context(), client.RecoverOptions{}); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("Recover right after the crash: got %v, want ErrUnavailable", err)
		}
		s2.Stop() // a survivor that has restarted knows no commit index
		s2.Start()
		s1.Start()
		nodetest.Settle(500 * time.Millisecond)
		bed.mustOn(s1, "recover", "--yes")
		if got := bed.mustOn(s1, "get", "jobs/late"); strings.TrimSpace(got) != "v" {
			t.Errorf("jobs/late = %q after the recovery", got)
		}
	})
}

// Recovering twice from the same disk image must not issue the same tokens twice.
func TestRecoverTwiceFromOneImage(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3})
		s1 := all[0]
		bed.cluster.CreateStrong("jobs", 3)
		last := issueCounters(t, s1.Node, "jobs")
		nodetest.Settle(2 * time.Second)
		all[1].Crash()
		all[2].Crash()
		awaitFailed(t, s1, 2)
		image := s1.Disk.Snapshot()
		for range 2 {
			bed.mustOn(s1, "recover", "--yes")
			last = issueCounters(t, s1.Node, "jobs").mustExceed(t, "recovered", last)
			s1.Crash()
			s1.Disk.RollBack(image)
			s1.Start()
			nodetest.Settle(5 * time.Second)
		}
	})
}

// All servers lose their disks while an agent remembers the placement table.
func TestRecoverWithoutSurvivor(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3, Agents: 1})
		servers, a1 := all[:3], all[3]
		bed.cluster.CreateStrong("jobs", 3)
		bed.mustOn(a1, "put", "jobs/k", "v")
		file := t.TempDir() + "/backup"
		bed.mustOn(a1, "backup", file)
		before := issueCounters(t, a1.Node, "jobs")
		for _, m := range servers {
			m.Config.Join = []string{a1.Node.MeshAddr()} // their bootstrap flags stay
		}
		replaceDisks(servers...)

		if r := bed.on(a1, "recover", "--yes"); r.code != codeUnavailable || !strings.Contains(r.stderr, "'meshkv recover --force'") {
			t.Fatalf("recover: got %+v, want code %d and the way out", r, codeUnavailable)
		}
		if r := bed.on(a1, "recover", "--yes", "--force"); r.code != codeOK || !strings.Contains(r.stderr, "EMPTY") {
			t.Fatalf("recover --force: got %+v, want success after a warning", r)
		}
		before = issueCounters(t, servers[0].Node, "jobs").mustExceed(t, "restarted empty", before)
		bed.mustOn(a1, "restore", file, "--wins", "backup")
		if got := bed.mustOn(a1, "get", "jobs/k"); strings.TrimSpace(got) != "v" {
			t.Errorf("jobs/k = %q after the restore", got)
		}
		issueCounters(t, a1.Node, "jobs").mustExceed(t, "restored", before)
		nodetest.AwaitVoters(t, systemGroup, 3, servers...)
		nodetest.AwaitVoters(t, "jobs", 3, servers...)
	})
}

// A backup job may run between the recovery and the restore, after clients have written new keys.
func TestBackupAfterRecoveryKeepsEarlierOne(t *testing.T) {
	for _, ownLog := range []string{"--own-log=false", "--own-log=true"} {
		t.Run(ownLog, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
				server, agent := all[0], all[1]
				file := filepath.Join(t.TempDir(), "nightly.backup")
				nightly := func(when string, want int) (kept []string) {
					t.Helper()
					r := bed.on(agent, "backup", file)
					kept, _ = filepath.Glob(file + backup.KeptInfix + "*")
					if r.code != codeOK || len(kept) != want {
						t.Fatalf("%s: got %+v and the kept files %v, want %d", when, r, kept, want)
					}
					return kept
				}
				create := func() {
					bed.mustOn(agent, "keyspace", "create", "jobs", "--mode", "strong", ownLog)
					bed.mustOn(agent, "put", "jobs/old", "v")
				}
				create()
				nightly("first backup", 0)
				bed.mustOn(agent, "keyspace", "rm", "jobs", "--yes")
				create()
				nightly("after creating the keyspace again", 0)

				server.Config.Join = []string{agent.Node.MeshAddr()}
				replaceDisks(server)
				bed.mustOn(agent, "recover", "--yes", "--force")
				bed.mustOn(agent, "put", "jobs/new", "v")
				kept := nightly("after the recovery", 1)
				bed.mustOn(agent, "restore", kept[0], "--wins", "missing")
				if got := bed.mustOn(agent, "get", "jobs/old"); got != "v\n" {
					t.Errorf("jobs/old = %q after the restore", got)
				}
				if err := os.Remove(kept[0]); err != nil {
					t.Fatal(err)
				}
				nightly("after the restore", 0)
			})
		})
	}
}

func TestRecoveryDuringBackupKeepsEarlierOne(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := all[0], all[1]
		bed.cluster.CreateStrong("jobs", 1)
		bed.mustOn(agent, "put", "jobs/k", "v")
		bed.mustOn(agent, "put", "config/k", "v") // survives, so that the cluster is not empty
		file := filepath.Join(t.TempDir(), "nightly.backup")
		bed.mustOn(agent, "backup", file)
		loseAndRecover := sync.OnceFunc(func() {
			server.Config.Join = []string{agent.Node.MeshAddr()}
			replaceDisks(server)
			bed.mustOn(agent, "recover", "--yes", "--force")
		})
		conn := &bulk.Conn{Caller: callHook{agent.Client(nil), func(c *client.Call) {
			if c.Strong != nil && c.Strong.Kind == client.CallNextPool { // after the probe, and before the keys
				loseAndRecover()
			}
		}}}
		_, err := backup.Save(t.Context(), conn, backup.Output{Path: file}, backup.SaveOptions{})
		if kept, _ := filepath.Glob(file + backup.KeptInfix + "*"); err != nil || len(kept) != 1 {
			t.Errorf("got %v and the kept files %v, want one", err, kept)
		}
	})
}

// The only server of a secured cluster is lost. A new one starts with the saved CA.
func TestRecoverSecuredClusterWithoutSurvivor(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		two := bed.newAgent("host-2", one.joinLine()).start()
		one.awaitAlive(2)
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--addr", one.socket())
		bed.must("put", "jobs/k", "v", "--addr", two.socket())
		file := filepath.Join(t.TempDir(), "backup")
		bed.must("backup", file, "--addr", two.socket())
		authority, err := os.ReadFile(filepath.Join(one.dir, "security", "authority.pem"))
		if err != nil {
			t.Fatal(err)
		}
		one.kill()
		two.awaitStatus("host-1", client.MemberFailed)

		three := bed.newAgent("host-3", two.bind).withFlags("--authority", writeFile(t, string(authority))).start()
		three.awaitAlive(2)
		nodetest.Settle(5 * time.Second)
		bed.must("recover", "--force", "--yes", "--addr", three.socket())
		bed.must("restore", file, "--addr", three.socket())
		if got := bed.must("get", "jobs/k", "--addr", two.socket()); got != "v\n" {
			t.Errorf("jobs/k = %q after the restore", got)
		}
	})
}

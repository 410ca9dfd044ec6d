package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// singleServer starts a new cluster of one server.
func (bed *testbed) singleServer(name string) *nodetest.Machine {
	m := bed.cluster.Start(node.Config{Name: name, Server: true, BootstrapServers: []string{name}})
	nodetest.AwaitVoters(bed.t, systemGroup, 1, m)
	return m
}

// mustBeCompacted checks that a watch cannot resume after a revision of an earlier epoch.
func mustBeCompacted(t *testing.T, n *node.Node, keyspace string, revision uint64) {
	t.Helper()
	ks, err := n.Keyspace(t.Context(), keyspace)
	if err != nil {
		t.Fatal(err)
	}
	if w, err := ks.Watch(t.Context(), "", &client.WatchOptions{From: client.Cursor(display.Int(revision)), Exact: true}); !errors.Is(err, client.ErrCompacted) {
		t.Errorf("watch from revision %d: got %v, want ErrCompacted", revision, err)
		if err == nil {
			w.Close()
		}
	}
	// The etcd endpoint watches through this call.
	r, err := n.StrongCall(t.Context(), keyspace, &client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: "k"}, Revision: revision + 1})
	if err != nil || r.Compacted <= revision {
		t.Errorf("events after revision %d: got %+v, %v; want them compacted", revision, r, err)
	}
}

func TestRestoreAdvancesCounters(t *testing.T) {
	for _, log := range []string{"--own-log=false", "--own-log=true"} {
		t.Run(log, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				file := filepath.Join(t.TempDir(), "backup")
				first := bed.singleServer("first")
				bed.mustOn(first, "keyspace", "create", "jobs", "--mode", "strong", log)
				issueCounters(t, first.Node, "jobs")
				bed.mustOn(first, "backup", file)
				last := issueCounters(t, first.Node, "jobs") // issued after the backup, which therefore does not record them
				first.Stop()

				// Each cluster is unaware of what the previous one did with the same backup.
				var m *nodetest.Machine
				for _, name := range []string{"second", "third"} {
					m = bed.singleServer(name)
					bed.mustOn(m, "restore", file)
					mustBeCompacted(t, m.Node, "jobs", last[0])
					last = issueCounters(t, m.Node, "jobs").mustExceed(t, "restored into "+name, last)
					nodetest.Settle(2 * time.Second)
				}

				// A restore into the running keyspace ends open watches too.
				ks, _ := m.Node.Keyspace(t.Context(), "jobs")
				w, err := ks.Watch(t.Context(), "", &client.WatchOptions{From: client.Cursor(display.Int(last[0])), Exact: true})
				if err != nil {
					t.Fatal(err)
				}
				defer w.Close()
				const floor = 5_000_000_000_000_000
				bed.mustOn(m, "restore", file, "--wins", "backup", "--floor", display.Int(uint64(floor)))
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if _, err := w.Next(ctx); !errors.Is(err, client.ErrCompacted) {
					t.Errorf("open watch: got %v, want ErrCompacted", err)
				}
				last = issueCounters(t, m.Node, "jobs").mustExceed(t, "with a floor", counters{floor, floor, floor})

				m.Restart()
				nodetest.AwaitVoters(t, "jobs", 1, m)
				last = issueCounters(t, m.Node, "jobs").mustExceed(t, "restarted", last)
				bed.mustOn(m, "backup", file)
				bed.mustOn(m, "keyspace", "rm", "jobs")
				bed.mustOn(m, "keyspace", "create", "jobs", "--mode", "strong")
				last = issueCounters(t, m.Node, "jobs").mustExceed(t, "created again", last)

				// A backup carries the operator's floor along.
				nodetest.Settle(5 * time.Second)
				m = bed.singleServer("fourth")
				bed.mustOn(m, "restore", file)
				issueCounters(t, m.Node, "jobs").mustExceed(t, "restored above the floor", last)
				if r := bed.on(m, "restore", file, "--wins", "backup", "--floor", display.Int(uint64(1<<53))); r.code != codeConflict {
					t.Errorf("a floor of 2^53: got %+v, want code %d", r, codeConflict)
				}
			})
		})
	}
}

// A backup that version 0.2 wrote is refused while the clock is earlier than the backup, and restored afterwards.
func TestRestoreFormat1(t *testing.T) {
	const file = "../../../jepsen/upgrade/testdata/0.2.0-secured/all.backup"
	if data, err := os.ReadFile(file); err != nil || !strings.HasPrefix(string(data), "meshkv-backup/1\n") {
		t.Fatalf("%s is not of format 1: %v", file, err)
	}
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.singleServer("s1")
		if r := bed.on(m, "restore", file); r.code != codeConflict || !strings.Contains(r.stderr, "behind the time of the backup") {
			t.Errorf("restore in the year 2000: got %+v, want code %d", r, codeConflict)
		}
		if out := bed.mustOn(m, "keyspace", "ls", "-o", "raw"); out != "" {
			t.Errorf("a refused restore created keyspaces: %s", out)
		}
		m.Stop()
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)))
		m = bed.singleServer("s2")
		bed.mustOn(m, "restore", file)
		bed.mustOn(m, "get", "things/text")
		bed.mustOn(m, "get", "locks/text")
		issueCounters(t, m.Node, "locks").mustExceed(t, "restored", counters{1 << 50, 1 << 50, 1 << 50})
	})
}

func TestRestorePools(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		ctx, file := t.Context(), filepath.Join(t.TempDir(), "backup")
		pool := func(m *nodetest.Machine) client.Allocator {
			s, _ := m.Node.Strong(ctx, "net")
			return s.Allocator("ips")
		}
		first := bed.singleServer("first")
		bed.mustOn(first, "keyspace", "create", "net", "--mode", "strong")
		bed.mustOn(first, "pool", "net/empty", "define", "0", "18446744073709551615")
		bed.mustOn(first, "pool", "net/ips", "define", "1", "1000")
		const blocks = client.MaxSavedBlocks + 1
		var a client.Allocation
		for i := range blocks {
			var err error
			if a, err = pool(first).Allocate(ctx, &client.AllocateOptions{Label: fmt.Sprint("\xff", i)}); err != nil {
				t.Fatal(err)
			}
		}
		if r := decode[backup.Report](t, bed.mustOn(first, "backup", file, "-o", "json")); r.Keyspaces[0].Pools != 2 || r.Keyspaces[0].Blocks != blocks {
			t.Errorf("backup: %+v, want 2 pools and %d blocks", r, blocks)
		}

		// A client of the new cluster has already created the keyspace, with other settings, and taken the first address.
		second := bed.singleServer("second")
		bed.mustOn(second, "keyspace", "create", "net", "--mode", "strong", "--quota", "1GiB")
		bed.mustOn(second, "pool", "net/ips", "define", "1", "10")
		bed.mustOn(second, "pool", "net/ips", "alloc", "--label", "new")
		if r := decode[backup.Report](t, bed.mustOn(second, "restore", file, "-o", "json")); r.Keyspaces[0].Blocks != blocks-1 || r.Keyspaces[0].BlocksInUse != 1 {
			t.Errorf("restore: %+v, want one block in use and the others restored", r)
		}
		if list, err := pool(second).List(ctx); err != nil || len(list) != blocks || list[0].Label != "new" || list[blocks-1] != a {
			t.Fatalf("restored %d blocks, %v; want %d, the last one %+v", len(list), err, blocks, a)
		}
		if next, err := pool(second).Allocate(ctx, nil); err != nil || next.First != blocks+1 {
			t.Errorf("next allocation: %+v, %v; want %d", next, err, blocks+1)
		}
		if err := pool(second).Free(ctx, a.First, a.Token); err != nil {
			t.Errorf("free with the original token: %v", err)
		}
		bed.mustOn(second, "pool", "net/empty", "alloc", "--at", "18446744073709551615")
		bed.mustOn(second, "backup", file+"2")

		third := bed.singleServer("third")
		if r := decode[backup.Report](t, bed.mustOn(third, "restore", file, "--no-epoch", "-o", "json")); r.Keyspaces[0].Blocks != blocks || r.Keyspaces[0].Floor != 0 {
			t.Errorf("restore --no-epoch: %+v, want all blocks and no floor", r)
		}
	})
}

func TestBackupWithoutQuorum(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3, Agents: 1, Configure: func(c *node.Config) { c.Keyspaces = []string{"jobs", "net"} }})
		s1, a1 := all[0], all[3]
		bed.cluster.CreateStrong("jobs", 3)
		bed.mustOn(s1, "put", "jobs/k", "strong")
		bed.mustOn(s1, "put", "net/k", "eventual")
		bed.mustOn(s1, "pool", "jobs/ips", "define", "1", "9")
		file := writeFile(t, "yesterday's backup")
		nodetest.Settle(5 * time.Second)
		all[1].Crash()
		all[2].Crash()
		nodetest.Settle(3 * time.Second)
		read := func(name string) *backup.File {
			t.Helper()
			data, _ := os.ReadFile(name)
			f, err := backup.Read(strings.NewReader(string(data)))
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return f
		}

		r := bed.on(s1, "backup", file, "--timeout", "6s")
		if r.code != codeUnavailable || !strings.Contains(r.stdout, "jobs: MISSING") || !strings.Contains(r.stderr, "--allow-stale") {
			t.Errorf("backup: got %+v, want code %d and jobs reported as missing", r, codeUnavailable)
		}
		if old, _ := os.ReadFile(file); string(old) != "yesterday's backup" {
			t.Error("an incomplete backup replaced the earlier file")
		}
		if f := read(file + backup.IncompleteSuffix); len(f.Parts) != 1 || f.Parts[0].Keyspace.Name != "net" || len(f.Missing) != 1 {
			t.Errorf("the incomplete backup has %+v", f)
		}

		// First from the last voter, then from the agent's read-only replica.
		for _, m := range []*nodetest.Machine{s1, a1} {
			out := bed.mustOn(m, "backup", file, "--allow-stale", "--timeout", "6s")
			if jobs := read(file).Parts[0]; !jobs.Keyspace.Stale || jobs.Count.Keys != 1 || !strings.Contains(out, "STALE") ||
				strings.Contains(out, "1 pool") != (m == s1) || strings.Contains(out, "WITHOUT pools") != (m == a1) {
				t.Errorf("stale backup at %s: %+v\n%s", m.Name(), jobs, out)
			}
			m.Crash()
		}
		fresh := bed.singleServer("fresh")
		if out := bed.mustOn(fresh, "restore", file+backup.IncompleteSuffix); !strings.Contains(out, "jobs: MISSING") {
			t.Errorf("restore does not mention the missing keyspace:\n%s", out)
		}
		if out := bed.mustOn(fresh, "restore", file, "--keyspaces", "jobs"); !strings.Contains(out, "STALE") {
			t.Errorf("restore does not mention that the keyspace is stale:\n%s", out)
		}
	})
}

// Eventual data under the name of a strong keyspace is exported and saved as NAME~eventual.
func TestShadowedKeyspaceIsSaved(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.singleServer("s1")
		bed.mustOn(server, "keyspace", "create", "cfg", "--mode", "strong")
		m := bed.cluster.Start(node.Config{Name: "a1"})
		bed.mustOn(m, "put", "cfg/only-here", "1", "--durable")
		bed.mustOn(m, "put", "other/innocent", "1", "--durable")
		m.Config.Join = []string{server.Node.MeshAddr()}
		m.Restart()
		bed.awaitOutput("1\n", "get", "cfg~eventual/only-here", "--addr", m.Node.APIAddr())

		exported := bed.mustOn(m, "export", "cfg~eventual")
		bed.mustOn(m, "import", "imported", writeFile(t, exported))
		bed.mustOn(m, "get", "imported/only-here")
		if out := bed.mustOn(m, "export", "--all"); !strings.Contains(out, `"keyspace":"cfg~eventual"`) || !strings.Contains(out, "innocent") {
			t.Errorf("export --all lacks a keyspace:\n%s", out)
		}
		if r := bed.on(m, "export", "other~eventual"); r.code != codeNotFound {
			t.Errorf("export other~eventual: got %+v, want code %d", r, codeNotFound)
		}

		file := filepath.Join(t.TempDir(), "backup")
		bed.mustOn(m, "backup", file)
		fresh := bed.singleServer("fresh")
		if out := bed.mustOn(fresh, "restore", file); !strings.Contains(out, "--keyspaces 'cfg~eventual' --as NAME") {
			t.Errorf("restore does not say how to restore cfg~eventual:\n%s", out)
		}
		bed.mustOn(fresh, "restore", file, "--keyspaces", "cfg~eventual", "--as", "old")
		bed.mustOn(fresh, "get", "old/only-here")
	})
}

// A new cluster with the saved CA keeps rejecting revoked nodes, voided join tokens and removed clients.
func TestRestoreSecurityRecords(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		as := func(token string, a *testAgent, args ...string) result {
			return bed.command(append(args, "--addr", "https://"+a.http)...).withEnv(map[string]string{accessTokenEnv: token}).run()
		}
		one := bed.startSecured("host-1")
		newToken := func(name string, flags ...string) string {
			return strings.TrimSpace(bed.must(append([]string{"token", name, "-o", "raw", "--addr", one.socket()}, flags...)...))
		}
		voided, _, _ := strings.Cut(one.joinLine(), "@")
		revoked := bed.newAgent("host-2", one.joinLine()).start()
		one.awaitAlive(2)
		revoked.stop() // so it never learns of its revocation
		bed.must("revoke", "host-2", "--addr", one.socket())
		one.joinLine("--rotate")
		job, web, removed := newToken("backup", "--read", "*"), newToken("web", "--read", "net"), newToken("gone", "--read", "net")
		extra := tier.Size(0, 130) // more than one page
		for i := range extra {
			bed.must("token", fmt.Sprint("client-", i), "--read", "net", "--addr", one.socket())
		}
		bed.must("token", "rm", "gone", "--addr", one.socket())
		bed.must("put", "net/k", "v", "--addr", one.socket())
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--addr", one.socket())

		if r := as(web, one, "export", "--all"); r.code != codeOK || !strings.Contains(r.stderr, "skipped") {
			t.Errorf("export --all with a narrow token: got %+v, want a warning", r)
		}
		if r := as(job, one, "export", "--all"); r.code != codeOK || strings.Contains(r.stderr, "skipped") {
			t.Errorf("export --all with read on *: got %+v, want no warning", r)
		}
		file := filepath.Join(t.TempDir(), "backup")
		if r := as(web, one, "backup", file); r.code != codeDenied || !strings.Contains(r.stderr, "--read '*'") {
			t.Errorf("backup with a narrow token: got %+v, want the required permission", r)
		}
		if r := as(job, one, "backup", file); r.code != codeOK {
			t.Fatalf("backup with read on *: %+v", r)
		}
		bed.must("put", "net/k", "changed", "--addr", one.socket())
		if r := as(job, one, "restore", file, "--wins", "backup"); r.code != codeDenied {
			t.Errorf("restore with read on *: got %+v, want code %d", r, codeDenied)
		}
		// As in version 0.2, write permission is enough for a cluster that has data.
		writer := newToken("writer", "--read", "*", "--write", "*")
		if r := as(writer, one, "restore", file, "--wins", "backup"); r.code != codeOK ||
			!strings.Contains(r.stderr, "jobs is restored without a new epoch") || !strings.Contains(r.stderr, "permissions are not restored") {
			t.Errorf("restore with write on *: got %+v, want success and two warnings", r)
		}
		if got := bed.must("get", "net/k", "--addr", one.socket()); got != "v\n" {
			t.Errorf("net/k = %q after the restore", got)
		}
		if r := as(writer, one, "restore", file, "--keyspaces", "jobs"); r.code != codeDenied || !strings.Contains(r.stderr, "--no-epoch") {
			t.Errorf("restore of an empty keyspace with write on *: got %+v, want code %d and the way out", r, codeDenied)
		}
		// A restore does not undo what happened after the backup.
		bed.must("token", "rm", "backup", "--addr", one.socket())
		bed.must("restore", file, "--wins", "present", "--addr", one.socket())
		if r := as(job, one, "get", "net/k"); r.code != codeDenied {
			t.Errorf("a client removed after the backup: got %+v, want code %d", r, codeDenied)
		}
		authority, err := os.ReadFile(filepath.Join(one.dir, "security", "authority.pem"))
		if err != nil {
			t.Fatal(err)
		}
		one.stop()

		fresh := bed.newAgent("host-9").withFlags("--authority", writeFile(t, string(authority)), "--bootstrap-servers", "host-9").start()
		r := decode[backup.Report](t, bed.must("restore", file, "-o", "json", "--addr", fresh.socket()))
		if s := r.Security; s == nil || s.Clients < 3+extra || s.RevokedNodes != 1 || !s.JoinTokensVoided || s.OtherCA {
			t.Errorf("restored security records: %+v", s)
		}
		if r := as(web, fresh, "get", "net/k"); r.code != codeOK {
			t.Errorf("an access token from before the backup: %+v", r)
		}
		if r := as(removed, fresh, "get", "net/k"); r.code != codeDenied {
			t.Errorf("a removed client: got %+v, want code %d", r, codeDenied)
		}
		revoked.join = []string{fresh.bind}
		for _, a := range []*testAgent{revoked, bed.newAgent("host-3", voided+"@"+fresh.bind)} {
			a.tryStart()
			if code := a.exitCode(); code != codeDenied {
				t.Errorf("%s exited with code %d, want %d", a.name, code, codeDenied)
			}
		}
		bed.newAgent("host-4", fresh.joinLine()).start().awaitAlive(2)

		other := bed.startSecured("host-2") // under another CA, the revocation of this name does not apply
		r = decode[backup.Report](t, bed.must("restore", file, "-o", "json", "--addr", other.socket()))
		if s := r.Security; !s.OtherCA || s.RevokedNodes != 0 || len(s.SkippedMembers) != 1 {
			t.Errorf("restored under another CA: %+v", s)
		}
		if out := bed.must("token", "--addr", other.socket()); !strings.Contains(out, "web") {
			t.Errorf("permissions were not restored under another CA:\n%s", out)
		}
	})
}

// As in version 0.2, an administrator can restore at a node that is not a server.
func TestRestoreAtMember(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		file := filepath.Join(t.TempDir(), "backup")
		server := bed.startSecured("host-1")
		server.joinLine("--rotate") // a revocation for the backup
		token := strings.TrimSpace(bed.must("token", "admin", "--read", "*", "--write", "*", "--admin", "*", "-o", "raw", "--addr", server.socket()))
		member := bed.newAgent("host-2", server.joinLine()).start()
		server.awaitAlive(2)
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--addr", server.socket())
		bed.must("put", "jobs/k", "v", "--addr", server.socket())
		bed.must("backup", file, "--addr", server.socket())
		for addr, env := range map[string]map[string]string{member.socket(): nil, "https://" + member.http: {accessTokenEnv: token}} {
			bed.must("keyspace", "rm", "jobs", "--addr", server.socket())
			nodetest.Settle(3 * time.Second)
			if r := bed.command("restore", file, "--floor", "7000000000000000", "--addr", addr).withEnv(env).run(); r.code != codeDenied {
				t.Errorf("restore --floor at %s: got %+v, want code %d", addr, r, codeDenied)
			}
			r := bed.command("restore", file, "-o", "json", "--addr", addr).withEnv(env).run()
			if r.code != codeOK || decode[backup.Report](t, r.stdout).Keyspaces[0].Floor == 0 {
				t.Fatalf("restore at %s: got %+v, want a new epoch", addr, r)
			}
			bed.must("get", "jobs/k", "--addr", server.socket())
		}

		// Only a server can restore a revocation that the cluster lacks.
		other := bed.startSecured("host-8")
		member = bed.newAgent("host-9", other.joinLine()).start()
		other.awaitAlive(2)
		if r := bed.command("restore", file, "--addr", member.socket()).run(); r.code != codeDenied || !strings.Contains(r.stderr, "--no-security") {
			t.Errorf("restore at a member of a new cluster: got %+v, want code %d and the way out", r, codeDenied)
		}
	})
}

// As in version 0.5, the freeze and the history period of an eventual keyspace are among the restored settings.
func TestRestoreAnnouncesSettings(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s, file := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}, t.TempDir()+"/backup"
		s.do("put ks/k saved", "keyspace set ks --history 2h", "backup --keyspaces ks "+file, "keyspace set ks --history 72h", "keyspace freeze ks")
		const warning = `(?s)"frozen":false.*"history":"2h".*shortens the history of ks`
		s.expect("restore --wins backup --dry-run "+file, codeOK, warning)
		s.expect("keyspace info ks", codeOK, `history +72h`)
		s.expect("restore --wins backup "+file, codeOK, warning)
		s.expect("keyspace info ks", codeOK, `history +2h`)
		if r := s.expect("restore --wins backup "+file, codeOK, ""); r.stderr != "" {
			t.Errorf("a restore with the same settings: got %+v", r)
		}
	})
}

func TestRestoreOfMissingKeysNamesIncompleteMap(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s, file := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}, t.TempDir()+"/backup"
		s.do("set add ks/grown a", "map put ks/damaged a 1", "map put ks/damaged b 2", "backup --keyspaces ks "+file)
		s.do("set add ks/grown b", "map rm ks/damaged b")
		if r := s.expect("restore --wins missing "+file, codeOK, "damaged.*lacks some of the saved elements"); strings.Contains(r.stdout+r.stderr, "grown") {
			t.Errorf("a complete set is listed: %+v", r)
		}
	})
}

func TestRestoreRecognizesCompressedFile(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.expect("restore "+writeFile(t, "\x1f\x8b\x08 and the rest of a gzip file"), codeError, "a compressed file.*zcat FILE")
		s.expect("restore "+writeFile(t, strings.Repeat("x", 257)+"ustar"), codeError, "a tar archive.*tar xf FILE")
	})
}

func TestAdviceOnIncompleteSetKeepsNewerElements(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s, file := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}, t.TempDir()+"/backup"
		s.do("set add ks/set kept lost", "backup "+file, "set rm ks/set lost", "set add ks/set newer")
		s.expect("restore --wins missing "+file, codeOK, "only this keyspace again with --as NAME.*'meshkv set add'.*--wins backup would discard")
		s.do("restore " + file + " --keyspaces ks --as copy")
		s.expect("set ls copy/set -o raw", codeOK, "^kept\nlost\n$")
		s.do("set add ks/set lost")
		s.expect("set ls ks/set -o raw", codeOK, "^kept\nlost\nnewer\n$")
		s.do("restore --wins backup " + file)
		s.expect("set ls ks/set -o raw", codeOK, "^kept\nlost\n$")
	})
}

func TestRestoreOfMissingKeysKeepsTheRangeOfAPool(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s, file := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}, t.TempDir()+"/backup"
		s.do("keyspace create p --mode strong", "pool p/east define 1 100", "pool p/east alloc --at 7", "pool p/east alloc --at 51", "backup --keyspaces p "+file)
		s.do("keyspace rm p --yes", "keyspace create p --mode strong", "pool p/east define 51 100")
		s.expect("restore --wins missing --dry-run "+file, codeOK, "keeps its range 51 to 100, but was saved with 1 to 100")
		s.expect("restore --wins missing "+file, codeOK, "1 block NOT restored")
		s.expect("pool p/east alloc", codeOK, `^52\b`)
	})
}

func TestBackupAndRestoreWarnAtNodeThatIsNotReady(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, file := shell{bed, all[1]}, t.TempDir()+"/backup"
		s.do("put ks/k 1")
		nodetest.AwaitConverged(t, "ks", all...)
		all[1].Stop()
		all[0].Crash()
		all[1].Start()
		s.expect("backup --keyspaces ks "+file, codeOK, "not ready, so the backup may lack recent writes")
		s.expect("restore --wins missing "+file, codeOK, "not ready, so the restore may hide newer values")

		all[1].Stop()
		fresh := shell{bed, bed.cluster.Start(node.Config{Name: "fresh", Join: []string{all[0].Host.Addr(7950)}})}
		nodetest.Settle(time.Minute)
		fresh.expect("restore --wins missing "+file, codeUnavailable, "cannot tell which keys of ks are missing")
		fresh.do("put ks/other 1")
		fresh.expect("export ks", codeOK, "not ready, so the export of ks may lack keys")
		fresh.expect("restore --wins missing "+file, codeUnavailable, "cannot tell which keys of ks are missing")
	})
}

package commands

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// threeServers starts a cluster of three servers, and does not wait for it.
func threeServers(bed *testbed) (servers []*testAgent) {
	var join []string
	for _, name := range []string{"s1", "s2", "s3"} {
		s := bed.newAgent(name, join...).withFlags("--server", "--bootstrap-servers", "s1,s2,s3").start()
		servers = append(servers, s)
		join = []string{servers[0].bind}
	}
	return servers
}

func TestNewClusterNeverLooksBroken(t *testing.T) {
	for name, start := range map[string]func(*testbed) string{
		"init":          func(bed *testbed) string { return bed.startSecured("one").socket() },
		"three servers": func(bed *testbed) string { return threeServers(bed)[2].http },
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				addr := start(bed)
				bed.must("wait", "--timeout", "1m", "--addr", addr)
				for range 10 {
					if out := bed.must("status", "--addr", addr); strings.Contains(out, "PROBLEM") {
						t.Fatalf("status:\n%s", out)
					}
					if r := bed.meshkv("doctor", "--addr", addr); r.code != codeOK || strings.Contains(r.stdout, "leader") {
						t.Fatalf("doctor: %+v", r)
					}
					nodetest.Settle(200 * time.Millisecond)
				}
			})
		})
	}
}

func TestWaitSyncedOnStrongKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers := threeServers(bed)
		member := bed.newAgent("a1", servers[0].bind).start()
		bed.must("wait", "--safe-to-stop", "--timeout", "1m", "--addr", member.http)
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--addr", member.http)
		bed.must("wait", "--safe-to-stop", "--timeout", "1m", "--addr", member.http)
		bed.cluster.Net.SetDelay(testnet.Route{To: servers[2].sys.machine.Name()}, 100*time.Millisecond)
		for _, at := range []*testAgent{servers[0], member} {
			bed.must("put", "locks/k", at.name, "--addr", at.http)
			bed.must("wait", "--synced", "locks", "--addr", at.http)
			for _, s := range servers {
				ctx, c := s.connect()
				e, err := client.NewKeyspace(c, "locks").Get(ctx, "k", &client.GetOptions{Local: true})
				if err != nil || string(e.Value) != at.name {
					t.Errorf("local read at %s: %q, %v; want %q", s.name, e.Value, err, at.name)
				}
			}
		}
	})
}

// A start-up script may watch a keyspace and then wait for it, describe it and export it.
func TestCommandsAfterWatch(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("s1")
		member := bed.newAgent("a1", server.joinLine()).start()
		bed.must("wait", "--timeout", "1m", "--addr", member.socket())
		codes := func(keyspace string) (got [4]int) {
			for i, args := range [][]string{{"wait", "--timeout", "1s", "--synced"}, {"keyspace", "info"}, {"export"}, {"export", "--format", "csv"}} {
				got[i] = bed.meshkv(append(args, keyspace, "--addr", member.socket())...).code
			}
			return got
		}
		ctx, admin := server.connect()
		for name, change := range map[string]client.AccessChange{
			"reader": {Read: []string{"*"}, Token: true},
			"writer": {Read: []string{"*"}, Write: []string{"*"}, Token: true},
		} {
			access, err := admin.ChangeAccess(ctx, name, change)
			if err != nil {
				t.Fatal(err)
			}
			w, err := client.NewKeyspace(bed.dial(server.http, access.Token), name).Watch(ctx, "", nil)
			if err == nil {
				_, err = w.Next(ctx)
				w.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Settle(time.Second)
		if got, want := codes("reader"), [4]int{codeTimeout, codeNotFound, codeNotFound, codeNotFound}; got != want {
			t.Errorf("exit codes after a reader's watch: %v, want %v", got, want)
		}
		if got := codes("writer"); got != [4]int{} {
			t.Errorf("exit codes after a writer's watch: %v, want 0", got)
		}
		bed.must("keyspace", "create", "writer", "--mode", "strong", "--voters", "1", "--addr", server.socket())
	})
}

func TestWaitForAStoppedNodeAdvisesStartingIt(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		r := bed.meshkv("wait", "--timeout", "1s", "--addr", bed.deadAddr())
		if r.code != codeTimeout || !strings.Contains(r.stderr, "is the node running?") || strings.Contains(r.stderr, "--timeout") {
			t.Errorf("got %+v, want a timeout that advises starting the node", r)
		}
	})
}

func TestSocketOfAnEnrollingNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("s1")
		a := bed.newAgent("host-1")
		line := server.joinLine()
		server.stop()
		agent := a.sys.command("agent", "--name", a.name, "--data-dir", a.dir, "--bind", a.bind, "--http", a.http, "--join", line).start()
		defer agent.interrupt()
		nodetest.Settle(5 * time.Second)
		const want = "waiting for a server to enroll it"
		wantResult(t, bed.meshkv("status", "--addr", a.socket()), codeUnavailable, want)
		wantResult(t, bed.meshkv("wait", "--timeout", "1s", "--addr", a.socket()), codeTimeout, want)
	})
}

func TestWaitSyncedQueriesReplicasConcurrently(t *testing.T) {
	const others, delay = 6, 100 * time.Millisecond
	runTestbed(t, func(t *testing.T, bed *testbed) {
		first := bed.newAgent("first").start()
		bed.must("put", "app/k", "v", "--addr", first.http)
		for i := range others {
			a := bed.newAgent(fmt.Sprint("other", i), first.bind).start()
			bed.cluster.Net.SetDelay(testnet.Route{To: a.sys.machine.Name()}, delay)
		}
		nodetest.Settle(10 * time.Second)
		start := time.Now()
		bed.must("wait", "--synced", "app", "--addr", first.http)
		if took := time.Since(start); took < delay || took >= others*delay {
			t.Errorf("took %v with %d other replicas, each %v away", took, others, delay)
		}
	})
}

func TestWaitKeepsTheAdviceOfItsCause(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "https://" + bed.startSecured("host-1").http
		for token, want := range map[string]string{
			"mkvt_abc":                             "copy the whole token",
			"Bearer mkvt_abc":                      "remove that word",
			"0f8fad5b-d9cb-469f-a165-70867728950e": "--ca-file",
		} {
			r := bed.meshkv("wait", "--addr", addr, "--token-file", writeFile(t, token), "--timeout", "2s")
			if r.code == codeOK || !strings.Contains(r.stderr, want) {
				t.Errorf("with %s: got %+v, want %q", token, r, want)
			}
		}
	})
}

package commands

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// startServers starts a secured cluster of that many servers, with the strong keyspace "locks".
func (bed *testbed) startServers(count int) []*testAgent {
	first := bed.startSecured("db-1")
	servers := []*testAgent{first}
	for len(servers) < count {
		servers = append(servers, bed.newAgent(fmt.Sprint("db-", len(servers)+1), first.joinLine("--server")).start())
	}
	first.awaitAlive(count)
	bed.must("keyspace", "create", "locks", "--mode", "strong", "--timeout", "1m", "--addr", first.socket())
	bed.must("wait", "--safe-to-stop", "--timeout", "1m", "--addr", first.socket())
	return servers
}

// awaitDoctor returns the output of doctor once it matches pattern, with that exit code.
func (bed *testbed) awaitDoctor(at *testAgent, code int, pattern string) string {
	bed.t.Helper()
	var r result
	for range 60 {
		if r = bed.meshkv("doctor", "--addr", at.socket()); r.code == code && regexp.MustCompile(pattern).MatchString(r.stdout) {
			return r.stdout
		}
		time.Sleep(time.Second)
	}
	bed.t.Fatalf("doctor: got %+v, want code %d and %q", r, code, pattern)
	return ""
}

// followDoctor waits until doctor exits with that code and suggests two commands that match pattern.
// It runs them, and waits until the cluster is healthy with that failure tolerance.
func (bed *testbed) followDoctor(at *testAgent, code int, pattern string, tolerance int) {
	bed.t.Helper()
	suggestion := "'meshkv (" + pattern + ")'"
	for _, c := range regexp.MustCompile(suggestion).FindAllStringSubmatch(bed.awaitDoctor(at, code, suggestion+" and "+suggestion), -1) {
		bed.must(append(strings.Fields(c[1]), "--addr", at.socket())...)
	}
	bed.awaitDoctor(at, codeOK, fmt.Sprint("tolerance: ", tolerance))
}

func TestScaleDownAndUpOnOldDisks(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers := bed.startServers(3)
		for _, s := range servers[1:] {
			if r := bed.meshkv("decommission", s.name, "--addr", servers[0].socket()); r.code != codeOK || !strings.Contains(r.stderr, "--undo") {
				t.Fatalf("decommission: %+v", r)
			}
			s.stop()
		}
		for _, s := range servers[1:] {
			s.start()
		}
		servers[0].awaitAlive(3)
		bed.followDoctor(servers[0], codeError, `decommission \S+ --undo`, 1)
	})
}

func TestThreeServersWithOneVoter(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		at := bed.startServers(3)[0]
		bed.must("voters", "locks", "1", "--addr", at.socket())
		bed.must("voters", "_system", "1", "--addr", at.socket())
		bed.followDoctor(at, codeOK, `voters (?:_system|locks) 3`, 1)
	})
}

func TestFiveServersWithThreeVoters(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		bed.followDoctor(bed.startServers(5)[0], codeOK, `voters \S+ 5`, 2)
	})
}

// An instance of an autoscaling group joins although the server that printed the command is
// down, and raises no alarm at any time after it has vanished.
func TestAutoscaledAgent(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers := bed.startServers(3)
		_, join, _ := strings.Cut(strings.TrimSpace(bed.must("join-token", "--addr", servers[0].socket())), "--join ")
		servers[0].stop()
		web := bed.newAgent("web", join).withFlags("--disposable").start()
		servers[0].start()
		at := servers[1]
		at.awaitAlive(4)
		bed.awaitDoctor(at, codeOK, "all is well")

		web.kill()
		for range 10 {
			bed.must("put", "jobs/next", "1", "--acks", "all", "--addr", at.socket())
			bed.must("doctor", "--addr", at.socket())
			if st := decode[client.Status](t, bed.must("status", "-o", "json", "--addr", at.socket())); len(st.Warnings) > 0 {
				t.Errorf("status has warnings: %v", st.Warnings)
			}
			time.Sleep(time.Second)
		}
		at.awaitStatus("web", client.MemberLeft)
		bed.must("wait", "--synced", "jobs", "--addr", at.socket())
	})
}

// leave runs "meshkv leave", which returns before the agent has exited.
func (h *packagedHost) leave(flags ...string) {
	h.command(append([]string{"leave"}, flags...)...).must()
	h.service.Systemctl = func(ctx context.Context, args ...string) (string, error) {
		h.running = node.InUse(h.dir)
		return h.systemctl(ctx, args...)
	}
}

func TestJoinAfterMistakenInit(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server, h := bed.startSecured("db-1"), bed.newPackagedHost("web-1")
		join := server.joinLine()
		h.enroll("init")
		h.command("put", "stray/key", "1").must()
		if r := h.command("join", join).run(); r.code != codeUsage || !strings.Contains(r.stderr, "meshkv leave") {
			t.Errorf("join before leave: %+v", r)
		}
		h.leave("--force")
		h.exitCode()

		// A failed join changes nothing.
		token, _, _ := strings.Cut(join, "@")
		r := h.command("join", token+"@"+bed.deadAddr(), "--timeout", "5s").run()
		if _, err := os.Stat(filepath.Join(h.dir, "meshkv.db")); r.code == codeOK || err != nil {
			t.Errorf("join without a server: %+v; the old data: %v", r, err)
		}
		r = h.command("join", join, "-o", "json").run()
		got := decode[enrollResult](t, r.stdout)
		if _, err := os.Stat(filepath.Join(got.Archive, "meshkv.db")); !got.Ready || got.Server || err != nil || !strings.Contains(r.stderr, got.Archive) {
			t.Fatalf("join after leave: %+v; the archive: %v", r, err)
		}
		server.awaitAlive(2)
		if r := h.command("get", "stray/key").run(); r.code != codeNotFound {
			t.Errorf("the old cluster's key: %+v", r)
		}
	})
}

// The placement table still lists the spare server, which must not be given a replica.
func TestServerRejoinsAsOrdinaryNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers, h := bed.startServers(3), bed.newPackagedHost("db-4")
		at, join := servers[0].socket(), servers[0].joinLine()
		h.enroll("join", servers[0].joinLine("--server"))
		if r := h.command("join", join).run(); r.code != codeOK || !strings.Contains(r.stderr, "remains a server") {
			t.Errorf("join before leave: %+v", r)
		}
		time.Sleep(5 * time.Second) // the server registers
		h.leave()
		if got := h.enroll("join", join); got.Server || !got.Ready || got.Name != h.name {
			t.Fatalf("got %+v", got)
		}
		if _, err := os.Stat(filepath.Join(h.dir, "security", "authority.pem")); err == nil {
			t.Error("the ordinary node has the CA's key")
		}
		bed.awaitDoctor(servers[0], codeOK, "all is well")
		bed.must("leave", "--addr", servers[2].socket())
		if got := bed.must("voters", "locks", "-o", "raw", "--addr", at); got != "db-1\ndb-2\n" {
			t.Errorf("got the voters %q, want db-1 and db-2", got)
		}
	})
}

func TestLeaveWithSeveralAddressesNamesTheNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.newAgent("host-1").start()
		r := bed.meshkv("leave", "--addr", bed.deadAddr()+","+one.http)
		if r.code != 0 || !strings.Contains(r.stderr, "host-1 was the first of the listed addresses to respond") {
			t.Errorf("got %+v, want a note that names host-1", r)
		}
	})
}

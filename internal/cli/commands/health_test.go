package commands

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/kubernetes"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// wantResult checks the exit code of a command, and that its output contains all texts.
func wantResult(t *testing.T, r result, code int, texts ...string) {
	t.Helper()
	ok := r.code == code
	for _, text := range texts {
		ok = ok && strings.Contains(r.stdout+r.stderr, text)
	}
	if !ok {
		t.Errorf("got %+v, want code %d and %q", r, code, texts)
	}
}

func TestHealthCommandsFollowTheVoters(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		flags := []string{"--server", "--bootstrap-servers", "s1,s2,s3"}
		s1 := bed.newAgent("s1").withFlags(flags...).start()
		bed.newAgent("s2", s1.bind).withFlags(flags...).start()
		s3 := bed.newAgent("s3", s1.bind).withFlags(flags...).start()
		at := func(args ...string) result { return bed.meshkv(append(args, "--addr", s1.http)...) }

		wantResult(t, at("wait", "--safe-to-stop", "--timeout", "1m"), codeOK, "safe to stop a server")
		wantResult(t, at("status"), codeOK, "1 server; safe to stop a server")
		wantResult(t, at("doctor"), codeOK, "all is well", "failure tolerance: 1 server")

		// Membership forgets a server after force-leave, but its Raft groups do not.
		s3.kill()
		s1.awaitStatus("s3", client.MemberFailed)
		wantResult(t, at("force-leave", "s3"), codeOK)
		wantResult(t, at("wait", "--safe-to-stop", "--timeout", "2s"), codeTimeout, "server s3 does not answer", "'meshkv doctor' shows")
		wantResult(t, at("doctor"), codeError, "server s3 does not answer", "'meshkv decommission s3'", "failure tolerance: 0 servers")
		wantResult(t, at("leave"), codeConflict, "too few voters", "loses the quorum of the placement table")

		wantResult(t, at("decommission", "s3"), codeOK, "not safe to stop")
		wantResult(t, at("doctor"), codeOK, "note: only 2 of 3 voters hold the placement table", "the cluster works, with 1 note", "not safe to stop")
		if r := decode[doctor.Report](t, at("doctor", "-o", "json").stdout); !r.Well || len(r.Findings) > 0 || len(r.Notes) != 1 || r.Notes[0].Code != problem.FewServers {
			t.Errorf("got %+v, want a healthy cluster with one note", r)
		}
		if r := at("doctor", "-o", "raw"); r.stdout != "" || !strings.HasPrefix(r.stderr, "note: ") {
			t.Errorf("got %+v, want the note on stderr", r)
		}

		bed.newAgent("s4", s1.bind).withFlags("--server").start() // as the note suggests
		s1.awaitMatch("^all is well", "doctor")
	})
}

// A voter with a full disk stays caught up until its preallocated Raft segment is used up.
func TestFullVoterDoesNotCount(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers := bed.startServers(3)
		at := func(args ...string) result { return bed.meshkv(append(args, "--addr", servers[0].socket())...) }
		disk := servers[2].sys.machine.Disk
		disk.SetFree(0)
		nodetest.Settle(time.Second)

		wantResult(t, at("wait", "--safe-to-stop", "--timeout", "2s"), codeTimeout, "server db-3 has a full disk")
		wantResult(t, at("doctor"), codeError, "failure tolerance: 0 servers; not safe to stop")
		bed.wantOnlyCause(servers[0].socket(), problem.DiskFull, "db-3")
		for i, s := range servers {
			hook := kubernetes.PreStop{
				Status: func(context.Context) (client.Status, error) {
					return decode[client.Status](t, bed.meshkv("status", "-o", "json", "--addr", s.socket()).stdout), nil
				},
				NoneReady: func(context.Context) bool { return false },
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			if _, err := hook.Wait(ctx); (err == nil) != (i == 2) {
				t.Errorf("stop db-%d: got %v, but only db-3 may stop", i+1, err)
			}
			cancel()
		}
		wantResult(t, at("decommission", "db-2"), codeConflict, "free disk space on db-3")

		disk.SetFree(nodetest.DiskSize)
		wantResult(t, at("wait", "--safe-to-stop", "--timeout", "10s"), codeOK)
	})
}

func TestOnlyServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := bed.startSecured("s1")
		at := func(args ...string) result { return bed.meshkv(append(args, "--addr", s.socket())...) }
		wantResult(t, at("keyspace", "create", "locks", "--mode", "strong"), codeOK)
		wantResult(t, at("wait", "--safe-to-stop", "--timeout", "2s"), codeTimeout, "can never survive the loss of a server; add servers")

		token := strings.TrimSpace(at("token", "watcher", "--read", "other", "-o", "raw").stdout)
		r := bed.command("doctor", "--addr", "https://"+s.http).withEnv(map[string]string{accessTokenEnv: token}).run()
		wantResult(t, r, codeError, "without admin permission, doctor could not check", "failure tolerance: 0 servers")
		if strings.Contains(r.stdout, " locks") {
			t.Errorf("doctor names a keyspace that the token cannot read: %s", r.stdout)
		}

		wantResult(t, at("leave"), codeConflict, "s1 is the last voter")
		wantResult(t, at("leave", "--force"), codeOK, "loses the only copy of the placement table and keyspace locks", "s1 has left")
		s.exitCode()
	})
}

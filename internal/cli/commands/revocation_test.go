package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func (a *testAgent) auditLog() string {
	a.t.Helper()
	text, err := os.ReadFile(filepath.Join(a.dir, "audit.log"))
	if err != nil {
		a.t.Fatal(err)
	}
	return string(text)
}

// A service manager restarts the revoked node with the join token that is still in its configuration.
func TestRevokedNodeStaysOut(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		member := bed.newAgent("host-2", server.joinLine()).start()
		member.awaitAlive(2)
		bed.must("put", "net/a", "1", admin)
		bed.must("wait", "--synced", "net", "--addr", member.socket())

		if r := bed.meshkv("revoke", "Host-2", admin); r.code != codeNotFound || !strings.Contains(r.stderr, "--force") {
			t.Errorf("mistyped name: %+v", r)
		}
		bed.must("revoke", "host-9", "--force", admin)
		bed.must("revoke", "host-2", admin)
		member.exitCode()
		server.awaitStatus("host-2", client.MemberLeft)
		bed.must("put", "net/a", "2", "--acks", "all", admin)

		if member.tryStart() {
			t.Fatal("the revoked node enrolled with its old join token")
		}
		if code := member.exitCode(); code != codeDenied || !strings.Contains(member.log.String(), "revoked after the join token was issued") {
			t.Errorf("exit code %d\n%s", code, member.log)
		}
		for _, want := range []string{`"call":"revoke node","subject":"host-2","outcome":"done"`, `"call":"join","subject":"host-2","detail":"revoked","outcome":"denied"`} {
			if log := server.auditLog(); !strings.Contains(log, want) {
				t.Errorf("the audit log lacks %s:\n%s", want, log)
			}
		}

		member.join = []string{server.joinLine()}
		member.start().awaitAlive(2)
	})
}

func TestRevokeKeepsTheQuorum(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		admin := "--addr=" + one.socket()
		bed.newAgent("host-2", one.joinLine("--server")).start()
		bed.newAgent("host-3", one.joinLine("--server")).start()
		bed.must("wait", "--safe-to-stop", "--timeout", "2m", admin)
		bed.must("revoke", "host-3", admin)
		one.awaitStatus("host-3", client.MemberLeft)
		if r := bed.meshkv("revoke", "host-2", admin); r.code != codeConflict || !strings.Contains(r.stderr, "quorum") {
			t.Errorf("revoking the second of three voters: %+v", r)
		}
		bed.must("revoke", "host-2", "--force", admin)
	})
}

func TestAccessTokenExpires(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		token := bed.must("token", "web", "--write", "net", "--valid", "10s", admin)
		put := func() result {
			return bed.meshkv("put", "net/a", "1", "--token-file", writeFile(t, token), "--addr", "https://"+server.http)
		}
		if r := put(); r.code != codeOK {
			t.Errorf("before the expiry: %+v", r)
		}
		if got := bed.must("token", "-o", "json", admin); !strings.Contains(got, `"expires":"2000-01-01T`) {
			t.Errorf("the list of clients lacks the expiry: %s", got)
		}
		nodetest.Settle(10 * time.Second)
		if r := put(); r.code != codeDenied || !strings.Contains(r.stderr, "expired") {
			t.Errorf("after the expiry: %+v", r)
		}
		for _, args := range [][]string{{"web", "--valid", "-1s"}, {"web", "--valid", "1500ms"}, {"local", "--read", "net", "--valid", "1h"}} {
			if r := bed.meshkv(append([]string{"token", admin}, args...)...); r.code != codeUsage {
				t.Errorf("token %v: %+v", args, r)
			}
		}
		bed.meshkv("token", "rm", strings.TrimSpace(token), admin) // a token in place of a name
		if log := server.auditLog(); !strings.Contains(log, `"subject":"web","detail":"write=net token valid=10s"`) || strings.Contains(log, "mkvt_") {
			t.Errorf("the audit log lacks the client, or contains its token:\n%s", log)
		}
	})
}

func TestBackupRequiresOnlyRead(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		bed.must("put", "net/a", "1", admin)
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--voters", "1", admin)
		as := func(name, pattern string, args ...string) result {
			token := writeFile(t, bed.must("token", name, "--read", pattern, admin))
			return bed.meshkv(append(args, "--token-file", token, "--addr", "https://"+server.http)...)
		}
		file := filepath.Join(t.TempDir(), "backup")
		if r := as("job", "*", "backup", file); r.code != codeOK || !strings.Contains(r.stdout, "net") || !strings.Contains(r.stdout, "locks") {
			t.Errorf("backup with read on all keyspaces: %+v", r)
		}
		// Earlier versions required admin on *, and read only on the keyspaces that exist.
		bed.must("token", "earlier", "--admin", "*", "--read", "net", "--read", "locks", admin)
		earlier := writeFile(t, bed.must("token", "earlier", admin))
		if r := bed.meshkv("backup", file, "--token-file", earlier, "--addr", "https://"+server.http); r.code != codeOK {
			t.Errorf("backup with the permissions of earlier versions: %+v", r)
		}
		if r := as("narrow", "n*", "ls", "_members"); r.code != codeDenied {
			t.Errorf("the member directory with read on some keyspaces: %+v", r)
		}
		if r := as("other", "*", "ls", "_seals"); r.code != codeDenied {
			t.Errorf("another system keyspace: %+v", r)
		}
	})
}

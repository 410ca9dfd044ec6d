package commands

import (
	"crypto/tls"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/trust"
)

// An operator creates a client, extends its permissions, issues a certificate for
// it and removes it.
func TestClientLifecycle(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		if r := bed.meshkv("token", "web", admin); r.code != codeUsage {
			t.Errorf("new client without permissions: %+v", r)
		}
		if r := bed.meshkv("cert", "web", admin); r.code != codeNotFound {
			t.Errorf("certificate of an unknown client: %+v", r)
		}
		created := bed.meshkv("token", "web", "--read", "net", admin)
		if !strings.HasPrefix(created.stdout, "mkvt_") || created.stderr != "web may read net\n" {
			t.Fatalf("new client: %+v", created)
		}
		tokenFile := writeFile(t, created.stdout)
		asWeb := func(args ...string) result {
			return bed.meshkv(append(args, "--token-file", tokenFile, "--addr", "https://"+server.http)...)
		}
		if r := asWeb("put", "net/a", "1"); r.code != codeDenied {
			t.Errorf("put without write permission: %+v", r)
		}
		if r := asWeb("backup", filepath.Join(t.TempDir(), "b")); r.code != codeDenied || strings.Contains(r.stderr, "--admin") || !strings.Contains(r.stderr, "--read '*'") {
			t.Errorf("backup without read permission on all keyspaces: %+v", r)
		}
		if got := bed.must("token", "web", "--write", "net", admin); got != "" {
			t.Errorf("adding a permission printed %q, want no new token", got)
		}
		if r := asWeb("put", "net/a", "1"); r.code != codeOK {
			t.Errorf("put with write permission: %+v", r)
		}
		if r := asWeb("ui"); r.code != codeOK || !strings.HasPrefix(r.stdout, "https://"+server.http+"/ui/#code=") {
			t.Errorf("ui: %+v", r)
		}
		for format, want := range map[string]string{formatTable: "web ", formatJSON: `"name":"web"`, formatRaw: "web\n"} {
			if got := bed.must("token", "-o", format, admin); !strings.Contains(got, want) || strings.Contains(got, "mkvt_") {
				t.Errorf("token -o %s: got %q, want %q and no token", format, got, want)
			}
		}

		if r := bed.meshkv("token", "web", "-o", "raw", admin); !strings.HasPrefix(r.stdout, "mkvt_") || !strings.Contains(r.stderr, "previous token stops working") {
			t.Errorf("a new token for a known client: %+v", r)
		}
		if r := bed.meshkv("token", "create", "--read", "net", admin); !strings.Contains(r.stderr, "'meshkv token rm create'") {
			t.Errorf("a client named like a subcommand: %+v", r)
		}
		bed.must("token", "rm", "create", admin)

		ca := bed.must("ca", "show", "--data-dir", server.dir)
		if r := asWeb("ca", "show"); r.stdout != ca || !strings.Contains(ca, "BEGIN CERTIFICATE") {
			t.Errorf("ca show: got %+v over TLS, and %q from the data directory", r, ca)
		}
		if got := bed.must("ca", "show", admin); got != ca {
			t.Errorf("ca show: got %q at the socket, and %q from the data directory", got, ca)
		}
		pair := []byte(bed.must("cert", "web", admin))
		if _, err := tls.X509KeyPair(pair, pair); err != nil {
			t.Errorf("cert: %v", err)
		}

		bed.must("token", "rm", "web", admin)
		if r := asWeb("get", "net/a"); r.code != codeDenied {
			t.Errorf("get after the client was removed: %+v", r)
		}
	})
}

// An operator replaces a token by mistake, and keeps the old one.
func TestUndoOfANewToken(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		bed.must("put", "net/a", "1", admin)
		get := func(token string) int {
			return bed.meshkv("get", "net/a", "--token-file", writeFile(t, token), "--addr", "https://"+server.http).code
		}
		old := bed.must("token", "web", "--read", "net", admin)
		wantResult(t, bed.meshkv("token", "web", "--undo", admin), codeConflict, "no replaced access token")
		wantResult(t, bed.meshkv("token", "wbe", "--undo", admin), codeNotFound, "'meshkv token' lists")
		replaced := bed.meshkv("token", "web", admin)
		wantResult(t, replaced, codeOK, ": meshkv token web --undo\n")
		open := client.NewKeyspace(bed.dial("https://"+server.http, strings.TrimSpace(old)), "net")
		if r := bed.meshkv("token", "web", "--undo", admin); r.stdout != "" || !strings.Contains(r.stderr, "does not expire") {
			t.Errorf("undo: %+v", r)
		}

		if log := server.auditLog(); !strings.Contains(log, `"subject":"web","detail":"undo","outcome":"done"`) {
			t.Errorf("the audit log lacks the undo:\n%s", log)
		}

		// After two mistakes, one undo does not save the first token.
		bed.must("token", "web", admin)
		bed.must("token", "web", admin)
		wantResult(t, bed.meshkv("token", "web", "--undo", admin), codeOK, "repeat --undo")
		wantResult(t, bed.meshkv("token", admin), codeOK, "a replaced access token of web stops working at 20")
		if r := bed.meshkv("token", "web", "--undo", admin); r.code != codeOK || strings.Contains(r.stderr, "repeat") {
			t.Errorf("second undo: %+v", r)
		}

		expiring := bed.must("token", "job", "--read", "net", "--valid", "10m", admin)
		wantResult(t, bed.meshkv("token", "job", admin), codeOK, "meshkv token job --undo --valid ")
		bed.must("token", "job", "--undo", "--valid", "10m", admin)
		lost := bed.must("token", "late", "--read", "net", admin)
		bed.must("token", "late", admin)

		time.Sleep(trust.ReplacementGrace + time.Minute)
		wantResult(t, bed.meshkv("token", "late", "--undo", admin), codeConflict, "no replaced access token")
		if got, want := [4]int{get(old), get(replaced.stdout), get(expiring), get(lost)}, [4]int{codeOK, codeDenied, codeDenied, codeDenied}; got != want {
			t.Errorf("exit codes with the kept, withdrawn, expiring and replaced tokens: %v, want %v", got, want)
		}
		if _, err := open.Get(t.Context(), "a", nil); err != nil {
			t.Errorf("a connection with the kept token: %v", err)
		}
	})
}

// A playbook that redirects the token to a file empties that file when it runs again.
func TestRepeatedTokenCommandWarns(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin := "--addr=" + bed.startSecured("host-1").socket()
		bed.must("token", "web", "--read", "config", admin)
		for _, format := range []string{formatRaw, formatTable} {
			wantResult(t, bed.meshkv("token", "web", "--read", "config", "-o", format, admin), codeOK, "no access token was printed", "--secret-file")
			if r := bed.meshkv("token", "local", "--read", "config", "-o", format, admin); strings.Contains(r.stderr, "--secret-file") {
				t.Errorf("the client local, which has no token: %+v", r)
			}
		}
	})
}

func TestTokenAtOutdatedServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		two := bed.newAgent("host-2", one.joinLine("--server"))
		two.start().awaitAlive(2)
		for _, name := range []string{"ci", "web"} {
			bed.must("token", name, "--read", "config", "--admin", "*", "--addr", one.socket())
		}
		bed.must("token", "app", "--read", "config", "--addr", one.socket())
		nodetest.Settle(5 * time.Second)
		two.stop()
		bed.must("token", "ci", "--only", "--read", "config", "--addr", one.socket())
		bed.must("token", "app", "--admin", "*", "--addr", one.socket())
		one.stop()
		two.start()
		wantResult(t, bed.meshkv("token", "app", "--only", "--read", "config", "--addr", two.socket()), codeOK, "reaches no other")
		if r := bed.meshkv("token", "ci", "--read", "config", "--addr", two.socket()); r.code != codeOK || strings.Contains(r.stderr, "reaches no other") {
			t.Errorf("a repeated command: got %+v", r)
		}
		wantResult(t, bed.meshkv("token", "web", "--read", "net", "--addr", two.socket()), codeOK, "reaches no other")
		one.start().awaitAlive(2)
		nodetest.Settle(5 * time.Second)
		if list := bed.must("token", "--addr", one.socket()); strings.Count(list, "*") != 1 {
			t.Errorf("ci or app has admin permission:\n%s", list)
		}

		one.stop()
		two.stop()
		one.start()
		nodetest.Settle(3 * time.Second)
		wantResult(t, bed.meshkv("token", "web", "--write", "net", "--addr", one.socket()), codeOK, "reaches no other")
	})
}

func TestRevocationAtOutdatedServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one, two, member := bed.securedTrio()
		two.stop()
		bed.must("revoke", "host-3", "--addr", one.socket())
		member.exitCode()
		bed.must("join-token", "--rotate", "--addr", one.socket())
		member.rejoin(one).awaitAlive(2)
		member.stop()
		one.stop()
		two.start()
		nodetest.Settle(5 * time.Second)
		bed.must("revoke", "host-3", "--addr", two.socket())
		bed.must("join-token", "--rotate", "--addr", two.socket())
		one.start().awaitAlive(2)
		nodetest.Settle(5 * time.Second)

		if bed.newAgent("host-4", member.join...).tryStart() {
			t.Error("the voided join token admits a node")
		}
		member.join = []string{one.bind}
		member.tryStart()
		if member.exitCode() == codeOK {
			t.Error("the revoked node exits with code 0")
		}
	})
}

func TestTokenWarnsOfWildcardInKeyPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		socket := bed.startSecured("host-1").socket()
		wantResult(t, bed.meshkv("token", "app", "--read", "config/*", "--addr", socket), codeOK, `grant "config/"`)
		if r := bed.meshkv("token", "web", "--read", "config/", "--write", "net*", "--addr", socket); r.code != codeOK || strings.Contains(r.stderr, "wildcards") {
			t.Errorf("without a wildcard in a key prefix: got %+v", r)
		}
	})
}

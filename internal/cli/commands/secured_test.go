package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/trust"
)

// Three commands create a secured cluster: --init, a join as a server, and a join as
// a plain member.
func TestSecuredCluster(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		two := bed.newAgent("host-2", one.joinLine("--server")).start()
		three := bed.newAgent("host-3", one.joinLine()).start()
		all := []*testAgent{one, two, three}
		for _, a := range all {
			a.awaitAlive(3)
			_, err := os.Stat(filepath.Join(a.dir, "security", "authority.pem"))
			if got, want := err == nil, a != three; got != want {
				t.Errorf("%s has the authority: %v, want %v", a.name, got, want)
			}
		}
		bed.must("put", "net/a", "first", "--addr", two.socket())
		bed.must("wait", "--synced", "net", "--addr", three.socket(), "--timeout", "60s")
		if got := bed.must("get", "net/a", "--addr", three.socket()); got != "first\n" {
			t.Errorf("get: got %q", got)
		}

		// A restart needs no join token.
		three.kill()
		bed.must("put", "net/a", "second", "--addr", one.socket())
		three.join = nil
		three.start()
		three.awaitAlive(3)
		bed.must("wait", "--synced", "net", "--addr", three.socket(), "--timeout", "60s")
		if r := bed.command("get", "net/a").withEnv(map[string]string{dataDirEnv: three.dir}).run(); r.stdout != "second\n" {
			t.Errorf("get at the socket of the data directory: got %+v", r)
		}
		three.stop()
		for _, a := range all {
			if log := a.log.String(); strings.Contains(log, "mkvs_") || strings.Contains(log, "mkvj_") {
				t.Errorf("the log of %s contains a join token", a.name)
			}
		}
	})
}

// An agent whose join token is refused exits with the reason and the command that
// fixes it.
func TestRefusedTokens(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one, foreign := bed.startSecured("host-1"), bed.startSecured("other-1")
		good := one.joinLine()
		token, host, _ := strings.Cut(good, "@")
		text, err := os.ReadFile(filepath.Join(one.dir, "security", "authority.pem"))
		if err != nil {
			t.Fatal(err)
		}
		authority, err := trust.ParseAuthority(text)
		if err != nil {
			t.Fatal(err)
		}
		expired, err := authority.JoinToken(trust.JoinToken{Kind: trust.Member, Life: time.Minute}, time.Now().Add(-time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		letter := "a"
		if token[len(token)-5] == 'a' {
			letter = "b"
		}
		mistyped := token[:len(token)-5] + letter + token[len(token)-4:]
		theirs, _, _ := strings.Cut(foreign.joinLine(), "@")
		voided := one.joinLine()
		one.joinLine("--rotate")
		for _, c := range []struct {
			name, join string
			code       int
			want       string
		}{
			{"expired", expired.Text() + "@" + host, codeDenied, "join-token"},
			{"one letter changed", mistyped + "@" + host, codeDenied, "join-token"},
			{"truncated", token[:20] + "@" + host, codeUsage, "truncated"},
			{"voided", voided, codeDenied, "join-token"},
			{"of another cluster", theirs + "@" + host, codeError, "not the cluster of this join token; check the host after the @"},
			{"without an address", token, codeUsage, "TOKEN@HOST"},
		} {
			a := bed.newAgent("host-2", c.join)
			if a.tryStart() {
				t.Fatalf("%s: the node has joined", c.name)
			}
			code, log := a.exitCode(), a.log.String()
			last := log[strings.LastIndex(strings.TrimSpace(log), "\n")+1:]
			if code != c.code || !strings.HasPrefix(last, "meshkv: ") || !strings.Contains(last, c.want) {
				t.Errorf("%s: got code %d, %s\nwant %d, %q", c.name, code, last, c.code, c.want)
			}
			if strings.Contains(log, c.join[:20]) {
				t.Errorf("%s: the log contains the token:\n%s", c.name, log)
			}
		}
		two := bed.newAgent("host-2", one.joinLine()).start()
		two.stop()
		two.join = []string{foreign.joinLine()}
		if two.tryStart() {
			t.Fatal("a node of one cluster has joined another")
		}
		if code, log := two.exitCode(), two.log.String(); code != codeUsage || !strings.Contains(log, "belongs to cluster") {
			t.Errorf("with a token of another cluster: code %d\n%s", code, log)
		}
	})
}

// A node that is not secured refuses to listen on a non-loopback address.
func TestAddressBeyondLoopback(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		r := bed.meshkv("agent", "--bind", "10.0.0.1:7950", "--data-dir", t.TempDir())
		if r.code != codeUsage || strings.Count(r.stderr, "\n") != 1 || !strings.Contains(r.stderr, "is not loopback, and this node is not secured: create a secured cluster with --init, join one with --join TOKEN@HOST, or set --insecure") {
			t.Errorf("got %+v", r)
		}
		if !strings.Contains(r.stderr, "run 'sudo meshkv init'") {
			t.Errorf("got %q, want the advice for the packaged service", r.stderr)
		}
	})
}

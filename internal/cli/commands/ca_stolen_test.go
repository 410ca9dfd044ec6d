package commands

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/trust"
)

// A steadyClient keeps putting and getting at one node until it is stopped. Any failed
// operation fails the test.
type steadyClient struct {
	did  atomic.Int64
	stop func()
}

func (a *testAgent) startSteadyClient(token string) *steadyClient {
	a.t.Helper()
	ctx := context.Background() // the test's context ends before the client is stopped
	c := a.sys.bed.dial("https://"+a.http, token)
	s, done, stop := &steadyClient{}, make(chan struct{}), make(chan struct{})
	s.stop = sync.OnceFunc(func() { close(stop); <-done; c.Close() })
	a.t.Cleanup(s.stop)
	go func() {
		defer close(done)
		ks, err := c.Keyspace(ctx, "net")
		for err == nil {
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if _, err = ks.Put(ctx, "steady", []byte("v"), nil); err == nil {
				_, err = ks.Get(ctx, "steady", nil)
			}
			s.did.Add(1)
		}
		a.t.Errorf("after %d operations at %s: %v", s.did.Load(), a.name, err)
	}()
	return s
}

// awaitProgress waits until the client has completed 20 more operations.
func (s *steadyClient) awaitProgress(t *testing.T) {
	t.Helper()
	want := s.did.Load() + 20
	nodetest.Await(t, "the client makes progress", func() bool { return s.did.Load() >= want })
}

// After the CA key is stolen, the operator rotates the CA and enrolls the nodes again
// with new join tokens. All credentials signed by the old CA are then refused.
func TestStolenCA(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.newAgent("host-1")
		one.flags = []string{"--init", "--log-level", "debug"}
		one.start()
		former := one.joinLine()
		two, three := bed.newAgent("host-2", one.joinLine("--server")), bed.newAgent("host-3", former)
		for _, a := range []*testAgent{two, three} {
			a.flags = []string{"--log-level", "debug"}
			a.start()
		}
		one.awaitAlive(3)
		bed.must("put", "net/before", "1", "--addr", three.socket())
		bed.must("wait", "--synced", "net", "--addr", three.socket(), "--timeout", "60s")
		text, err := os.ReadFile(filepath.Join(one.dir, "security", "authority.pem"))
		if err != nil {
			t.Fatal(err)
		}
		stolen, err := trust.ParseAuthority(text)
		if err != nil {
			t.Fatal(err)
		}
		token := func(more ...string) string {
			return strings.TrimSpace(bed.must(append([]string{"token", "web", "-o", "raw", "--addr", one.socket()}, more...)...))
		}
		old := token("--read", "net", "--write", "net")
		before := one.startSteadyClient(old)

		shown := bed.must("ca", "rotate", "--addr", one.socket())
		for _, want := range []string{"mkvs_", "mkvj_", "web", "--finish"} {
			if !strings.Contains(shown, want) {
				t.Errorf("ca rotate: got %s\nwithout %s", shown, want)
			}
		}
		if r := bed.meshkv("join-token", "--addr", two.socket()); r.code != codeDenied || !strings.Contains(r.stderr, "has replaced this server's CA") {
			t.Errorf("a join token of the old CA: got %+v", r)
		}
		two.stop()
		two.join = []string{one.joinLine("--server")}
		two.start().awaitAlive(3)
		if r := bed.meshkv("status", "--addr", one.socket()); !strings.Contains(r.stdout+r.stderr, "would lock out: host-3") {
			t.Errorf("status: got %+v, want host-3 to be missing", r)
		}
		before.awaitProgress(t)
		web := token()
		before.awaitProgress(t)
		after := one.startSteadyClient(web)
		after.awaitProgress(t)
		before.stop()

		wantResult(t, bed.meshkv("ca", "rotate", "--finish", "--addr", two.socket()), codeOK, "still trust the old CA")
		one.awaitAlive(2)
		after.awaitProgress(t)
		if r := bed.command("get", "net/before", "--addr", "https://"+one.http).withEnv(map[string]string{accessTokenEnv: old}).run(); r.code != codeDenied {
			t.Errorf("an access token of the old CA: got %+v", r)
		}
		intruder := bed.newAgent("host-4", former)
		if intruder.tryStart() || intruder.exitCode() == 0 {
			t.Error("a join token of the old CA still admits a node")
		}
		_, host, _ := strings.Cut(former, "@")
		posing, err := stolen.Node("host-2", trust.Terms{Kind: trust.Server}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		conn, err := bed.operator.Dial(t.Context(), "tcp", remote.WithPort(host, remote.MeshPort))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		secured := tls.Client(conn, posing.Dial(posing.Chain(), time.Now, trust.Protocol))
		if _, err := secured.Read(make([]byte, 1)); err == nil || !strings.Contains(err.Error(), "remote error: tls") {
			t.Errorf("a certificate of the old CA: got %v", err)
		}

		// Writes at the locked-out node do not replicate until it rejoins.
		bed.must("put", "net/alone", "1", "--addr", three.socket())
		bed.must("put", "net/after", "1", "--addr", one.socket())
		if r := bed.meshkv("get", "net/after", "--addr", three.socket()); r.code != codeNotFound {
			t.Errorf("the node that was left out: got %+v", r)
		}
		three.stop()
		three.join = []string{one.joinLine()}
		three.start().awaitAlive(3)
		for _, key := range []string{"before", "alone", "after"} {
			for _, a := range []*testAgent{one, two, three} {
				bed.awaitOutput("1\n", "get", "net/"+key, "--addr", a.socket())
			}
		}
		after.stop()
		for _, a := range []*testAgent{three, two, one} {
			a.stopAndCheckSecrets(former, two.join[0], three.join[0], old, web, shown)
		}
	})
}

// stopAndCheckSecrets stops the agent, and checks that none of its diagnostics contains
// one of the tokens or a private key. TestDiagnosticsOfAgentProcess covers the output
// of a crash.
func (a *testAgent) stopAndCheckSecrets(tokens ...string) {
	t, bed := a.t, a.sys.bed
	t.Helper()
	bundle := filepath.Join(t.TempDir(), "bundle.tar.gz")
	bed.must("debug", "--out", bundle, "--addr", a.socket())
	texts := unpackArchive(t, bundle)
	if texts[a.name+"/goroutines.txt"] == "" {
		t.Errorf("the bundle of %s has no stacks: %s", a.name, texts["missing.txt"])
	}
	audit, err := os.ReadFile(filepath.Join(a.dir, "audit.log"))
	if err != nil {
		t.Error(err)
	}
	texts["audit log"] = string(audit)
	for _, path := range []string{"metrics", "v1/status", "v1/members", "v1/clients", "readyz?verbose"} {
		resp, err := bed.httpClient(a.socket()).Get("http://localhost/" + path)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if texts[path] = string(body); err != nil || len(body) == 0 {
			t.Errorf("%s of %s: got %q, %v", path, a.name, body, err)
		}
	}
	a.stop()
	texts["log"] = a.log.String()
	checkNoSecrets(t, texts, a.dir, tokens...)
}

// checkNoSecrets fails the test if one of the named texts contains a private key
// from the data directory dir, or a token that occurs in tokens.
func checkNoSecrets(t *testing.T, texts map[string]string, dir string, tokens ...string) {
	t.Helper()
	var secrets []string
	for _, token := range regexp.MustCompile(`mkv[jst]_[a-z2-7]+`).FindAllString(strings.Join(tokens, " "), -1) {
		secrets = append(secrets, token[len(token)-20:]) // use the end: the start of a token only identifies the CA
	}
	for _, name := range []string{"node.pem", "authority.pem"} {
		text, err := os.ReadFile(filepath.Join(dir, "security", name))
		if _, key, found := strings.Cut(string(text), "PRIVATE KEY-----\n"); found {
			secrets = append(secrets, key[40:60]) // skip the start of the key, which only identifies the curve
		} else if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s has no key: %v", name, err)
		}
	}
	for name, text := range texts {
		for _, secret := range secrets {
			if strings.Contains(text, secret) {
				t.Errorf("%s contains the secret …%s", name, secret)
			}
		}
	}
}

package node_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// probeSlowStart starts m, whose start cannot finish before unblock is called, and checks what
// its API answers meanwhile and afterwards.
func probeSlowStart(t *testing.T, m *nodetest.Machine, token, activity string, unblock func()) {
	t.Helper()
	addr := m.Host.Addr(7951)
	m.Config.HTTP = addr
	started := make(chan error)
	go func() { started <- m.TryStart() }()
	nodetest.Settle(10 * time.Second)

	web := m.HTTPClient()
	web.Timeout = time.Second
	web.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // like the kubelet
	expect := func(method, path string, status int, text string) {
		t.Helper()
		for _, scheme := range []string{"http", "https"} {
			if scheme == "https" && token == "" {
				continue
			}
			resp, err := web.Do(must(http.NewRequest(method, scheme+"://"+addr+path, strings.NewReader("body"))))
			if err != nil {
				t.Errorf("%s %s: %v", scheme, path, err)
				continue
			}
			body := must(io.ReadAll(resp.Body))
			if resp.Body.Close(); resp.StatusCode != status || !strings.Contains(string(body), text) {
				t.Errorf("%s %s: got %d %s, want %d %s", scheme, path, resp.StatusCode, body, status, text)
			}
		}
	}
	expect("GET", "/livez", 200, "ok\n")
	expect("GET", "/readyz", 503, "not ready\n")
	expect("GET", "/readyz?verbose", 503, activity)
	expect("PUT", "/v1/kv/a/b", 503, `{"error":{"code":"joining","message":"the node is starting: it is `+activity)
	_, err := client.Dial(within(t, time.Second), addr, &client.DialOptions{AccessToken: token, DialTo: m.Host.DialTCP})
	if !errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrDenied) {
		t.Errorf("dial: got %v, want an error that is worth a retry", err)
	}

	unblock()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	nodetest.Await(t, "readiness", func() bool { return len(m.Node.NotReady()) == 0 })
	expect("GET", "/readyz", 200, "ok\n")
}

func TestAliveWhileEnrolling(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		m := c.NewMachine(node.Config{Name: "a1", Join: []string{s1.JoinAddr(false)}})
		token := s1.AdminToken()
		c.Net.Isolate("s1")
		probeSlowStart(t, m, token, "waiting for a server to enroll it", c.Net.Heal)
	})
}

func TestAliveWhileLoading(t *testing.T) {
	t.Parallel()
	for _, secured := range []bool{false, true} {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			m := c.Form(nodetest.Shape{Servers: 1, Secured: secured})[0]
			var token string
			if secured {
				token = m.AdminToken()
			}
			m.Stop()
			m.Disk.Hang()
			probeSlowStart(t, m, token, "loading its data", m.Disk.Heal)
		})
	}
}

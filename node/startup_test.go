package node_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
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
	web.Timeout = 4 * time.Second
	expect("PUT", "/v1/kv/a/b", 503, `{"error":{"code":"joining","message":"the node is starting: it is `+activity)
	_, err := client.Dial(within(t, 4*time.Second), addr, &client.DialOptions{AccessToken: token, DialTo: m.Host.DialTCP})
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

// A script waits for the port, and then sends requests, which keep their credentials.
func TestRequestsWaitForStart(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		secured, enrolls bool
		setting, takes   time.Duration
	}{
		"open":      {takes: 2 * time.Second},
		"secured":   {secured: true, takes: 2 * time.Second},
		"no limit":  {secured: true, setting: -1, takes: time.Minute},
		"enrolling": {secured: true, enrolls: true, setting: -1, takes: 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				m := c.Form(nodetest.Shape{Servers: 1, Secured: test.secured})[0]
				scheme, token, anonymous := "http://", "", http.StatusOK
				if test.secured {
					scheme, token, anonymous = "https://", m.AdminToken(), http.StatusUnauthorized
				}
				if test.enrolls {
					m = c.NewMachine(node.Config{Name: "a1", Join: []string{m.JoinAddr(false)}})
				} else {
					m.Stop()
				}
				addr, remote := m.Host.Addr(7951), c.NewMachine(node.Config{Name: "remote"})
				m.Config.HTTP, m.Config.StartupWait = addr, test.setting
				m.Disk.Hang()
				var wg sync.WaitGroup
				defer wg.Wait()
				wg.Go(func() {
					if err := m.TryStart(); err != nil {
						t.Error(err)
					}
				})
				nodetest.Settle(1500 * time.Millisecond)
				time.AfterFunc(test.takes, m.Disk.Heal)

				// A node that has just enrolled runs, but may not know the cluster's permissions yet.
				awaitsTokens := func(answer string) bool { return test.enrolls && strings.Contains(answer, "access tokens") }
				wg.Go(func() {
					web := remote.HTTPClient()
					web.Timeout = 0
					web.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
					resp, err := web.Get(scheme + addr + "/v1/status")
					if err != nil {
						t.Error(err)
						return
					}
					defer resp.Body.Close()
					if body := string(must(io.ReadAll(resp.Body))); resp.StatusCode != anonymous && !awaitsTokens(body) {
						t.Errorf("without credentials: got %d %s, want %d", resp.StatusCode, body, anonymous)
					}
					if test.secured && strings.Contains(resp.TLS.PeerCertificates[0].Subject.CommonName, "without a certificate") {
						t.Error("the certificate is self-signed")
					}
				})
				conn, err := client.Dial(within(t, time.Hour), addr, &client.DialOptions{AccessToken: token, DialTo: remote.Host.DialTCP, DialTimeout: time.Hour})
				if err == nil {
					defer conn.Close()
					_, err = conn.Status(t.Context())
				}
				if err != nil && !awaitsTokens(err.Error()) {
					t.Error(err)
				}
			})
		})
	}
}

package catalogtest

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// serveHTTP runs a web server at m until the test ends, and returns its address.
func serveHTTP(t *testing.T, m *nodetest.Machine, addr string, secure bool, handler http.HandlerFunc) string {
	ln, err := m.Host.ListenTCP(addr)
	must(t, err)
	server := &httptest.Server{Listener: ln, Config: &http.Server{Handler: handler}}
	if t.Cleanup(server.Close); secure {
		server.StartTLS()
	} else {
		server.Start()
	}
	return addr
}

func TestHTTPCheckIsAWellBehavedClient(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		addr := serveHTTP(t, m, "127.0.0.1:8080", false, func(w http.ResponseWriter, r *http.Request) {
			if got, want := r.Header.Get("Accept"), r.URL.Query().Get("accept"); got != want {
				t.Errorf("got the header Accept: %q, want %q", got, want)
			}
			for range 16 {
				if _, err := w.Write(make([]byte, 64<<10)); err != nil {
					t.Errorf("write the response: %v", err)
					return
				}
				time.Sleep(time.Millisecond)
			}
		})
		register(t, m, client.Service{Name: "web", Checks: []client.HealthCheck{
			{HTTP: "http://" + addr + "/?accept=text/plain,+text/*,+*/*", Interval: time.Hour},
			{HTTP: "http://" + addr + "/?accept=a/b", Interval: time.Hour, Header: map[string][]string{"accept": {"a/b"}}},
		}})
		nodetest.Settle(time.Second)
		await(t, m, "web", "a1/web=passing")
	})
}

func TestTCPCheckWithTLS(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		plain, secure := serveHTTP(t, m, "127.0.0.1:8080", false, http.NotFound), serveHTTP(t, m, "127.0.0.1:8443", true, http.NotFound)
		for id, check := range map[string]client.HealthCheck{
			"plain": {TCP: plain, TLSSkipVerify: true}, "secure": {TCP: secure, TLSSkipVerify: true}, "untrusted": {TCP: secure},
		} {
			check.TCPUseTLS, check.Status = true, client.CheckWarning
			register(t, m, client.Service{Name: "db", ID: id, Checks: []client.HealthCheck{check}})
		}
		await(t, m, "db", "a1/plain=critical a1/secure=passing a1/untrusted=critical")
	})
}

func TestNoDeregistrationWhileProbesPass(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		var failing atomic.Bool
		addr := serveHTTP(t, m, "127.0.0.1:8080", false, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/relapsing" && failing.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		})
		for _, id := range []string{"healthy", "relapsing"} {
			register(t, m, client.Service{Name: "web", ID: id, Checks: []client.HealthCheck{
				{HTTP: "http://" + addr + "/" + id, Interval: 30 * time.Second, SuccessBeforePassing: 4, DeregisterCriticalAfter: time.Minute},
			}})
		}
		nodetest.Settle(61 * time.Second)
		await(t, m, "web", "a1/healthy=critical a1/relapsing=critical")
		failing.Store(true)
		nodetest.Settle(30 * time.Second)
		if got, want := instances(t, m, "web"), "a1/healthy=passing"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

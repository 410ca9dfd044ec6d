package hold_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// instant is long enough for a change to reach another node, and far below every timeout.
const instant = 50 * time.Millisecond

var web = client.HoldEntry{Service: &client.Service{Name: "web", Port: 80}}

func key(keyspace, value string) client.HoldEntry {
	return client.HoldEntry{Keyspace: keyspace, Key: "k", Value: []byte(value)}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// want checks the instances of the service "web" and the key "k" of a keyspace at m.
func want(t *testing.T, when string, m *nodetest.Machine, keyspace, want string) {
	t.Helper()
	nodetest.Settle(instant)
	var got []string
	for _, i := range must(m.Node.Services().Instances(t.Context(), nil)).Instances {
		got = append(got, fmt.Sprintf("%s=%s", i.Service.ID, i.Status))
	}
	if e, err := must(m.Node.Keyspace(t.Context(), keyspace)).Get(t.Context(), "k", nil); err == nil {
		got = append(got, "k="+string(e.Value))
	} else if !errors.Is(err, client.ErrNotFound) {
		t.Fatal(err)
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s: got %q, want %q", when, got, want)
	}
}

// A process is a client whose connections can be closed as if it had been killed.
type process struct {
	*client.Client
	kill context.CancelFunc
}

func startProcess(t *testing.T, from *testnet.Host, m *nodetest.Machine) process {
	alive, kill := context.WithCancel(context.Background())
	c := must(client.Dial(t.Context(), m.Node.APIAddr(), &client.DialOptions{DialTo: func(ctx context.Context, addr string) (net.Conn, error) {
		if alive.Err() != nil {
			return nil, alive.Err()
		}
		conn, err := from.DialTCP(ctx, addr)
		if err == nil {
			context.AfterFunc(alive, func() { conn.Close() })
		}
		return conn, err
	}}))
	t.Cleanup(func() { c.Close(); kill() })
	return process{c, kill}
}

func TestEntryEndsWithItsConnection(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		c.CreateStrong("strong", 1)
		for _, keyspace := range []string{"eventual", "strong"} {
			p := startProcess(t, m[1].Host, m[1])
			must(p.Hold(t.Context(), web))
			must(p.Hold(t.Context(), key(keyspace, "1")))
			nodetest.Settle(2 * time.Minute)
			want(t, "while held", m[0], keyspace, "web-80=passing k=1")
			if err := m[1].Node.Services().Deregister(t.Context(), "web-80"); !errors.Is(err, client.ErrConflict) {
				t.Errorf("deregistering a held service: got %v", err)
			}
			must(must(m[0].Node.Keyspace(t.Context(), keyspace)).Delete(t.Context(), "k", nil))
			want(t, "after a delete", m[0], keyspace, "web-80=passing k=1")

			next := m[1].Client(nil)
			service, held := must(next.Hold(t.Context(), web)), must(next.Hold(t.Context(), key(keyspace, "2")))
			want(t, "with a second holder", m[0], keyspace, "web-80=passing k=2")
			if err := errors.Join(service.Close(), held.Close()); err != nil || held.Err() != client.ErrClosed {
				t.Errorf("Close returned %v, and Err %v", err, held.Err())
			}
			nodetest.Settle(time.Second)
			want(t, "after the second holder", m[0], keyspace, "web-80=passing k=1")
			p.kill()
			want(t, "after the kill", m[0], keyspace, "")
		}

		h := must(m[1].Node.Hold(t.Context(), key("eventual", "1")))
		must(must(m[1].Node.Keyspace(t.Context(), "eventual")).Put(t.Context(), "k", []byte("plain"), nil))
		h.Close()
		h = must(m[1].Node.Hold(t.Context(), web))
		want(t, "after an overwrite", m[0], "eventual", "web-80=passing k=plain")
		m[1].Stop()
		want(t, "after the embedded node stopped", m[0], "eventual", "k=plain")
		if !errors.Is(h.Err(), client.ErrDraining) {
			t.Errorf("the hold of a stopped node: got %v", h.Err())
		}
	})
}

func TestHoldSurvivesARestartOfItsNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 3})
		p := m[0].Client(nil)
		must(p.Hold(t.Context(), web))
		must(p.Hold(t.Context(), key("ks", "1")))
		nodetest.Settle(15 * time.Second)
		var changes atomic.Int64
		w := must(must(m[1].Node.Keyspace(t.Context(), client.ServicesKeyspace)).Watch(t.Context(), "", &client.WatchOptions{UpdatesOnly: true}))
		defer w.Close()
		go func() {
			for ev, err := w.Next(t.Context()); err == nil; ev, err = w.Next(t.Context()) {
				if ev.Type == client.EventDelete {
					changes.Add(1)
				}
			}
		}()
		m[0].Restart()
		nodetest.Settle(15 * time.Second)
		want(t, "after a restart", m[1], "ks", "web-80=passing k=1")

		m[0].Crash()
		nodetest.Settle(15 * time.Second)
		want(t, "while the node is dead", m[1], "ks", "web-80=critical")
		m[0].Start()
		nodetest.Settle(15 * time.Second)
		want(t, "after a crash", m[1], "ks", "web-80=passing k=1")
		if changes.Load() != 0 {
			t.Errorf("the service was deregistered %d times", changes.Load())
		}

		m[0].Crash()
		p.Close()
		m[0].Start()
		nodetest.Settle(15 * time.Second)
		want(t, "after both have died", m[1], "ks", "")
	})
}

func TestClientOnAnotherMachine(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		// These addresses exist only in the simulated network.
		m := c.NewMachineOn(c.Net.HostAt("n", "192.0.2.1"), node.Config{Name: "n", Insecure: true, Bind: "192.0.2.1:7950", HTTP: "192.0.2.1:7951"})
		m.Start()
		p := startProcess(t, c.Net.HostAt("far", "192.0.2.2"), m)
		h := must(p.Hold(t.Context(), web))
		const held = "web-192.0.2.2-80=passing"
		nodetest.Settle(time.Minute)
		c.Net.Sever("far", "n")
		for range 100 {
			want(t, "after the connection broke", m, "ks", held)
		}
		c.Net.Isolate("far")
		nodetest.Settle(3 * time.Second)
		want(t, "in the grace period", m, "ks", held)
		nodetest.Settle(3 * time.Second)
		want(t, "without keepalives", m, "ks", "")
		c.Net.Heal()
		nodetest.Settle(15 * time.Second)
		want(t, "after the partition", m, "ks", held)
		if err := h.Close(); err != nil {
			t.Error(err)
		}
		want(t, "after Close", m, "ks", "")
	})
}

func TestHoldAsOneHTTPRequest(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		post := func(body string) *http.Response {
			return must(m.HTTPClient().Post("http://"+m.Node.APIAddr()+"/v1/hold", "", strings.NewReader(body)))
		}
		resp := post(`{"keyspace":"ks","key":"k","value":"v"}` + "\r\n")
		nodetest.Settle(2 * time.Minute)
		want(t, "while the request is open", m, "ks", "k=v")
		resp.Body.Close()
		want(t, "after it", m, "ks", "")
		for _, body := range []string{``, `{}`, `{"keyspace":"ks"}`, `{"service":{"name":"a/b"}}`, `{"service":{"name":"a"},"key":"k"}`, `{"servce":{}}`, `{"keyspace":"ks","key":"k"}{}`} {
			resp := post(body)
			if text := must(io.ReadAll(resp.Body)); resp.StatusCode != http.StatusBadRequest {
				t.Errorf("%s: got %d %s", body, resp.StatusCode, text)
			}
		}
		if _, err := m.Client(nil).Hold(t.Context(), key(client.ServicesKeyspace, "v")); !errors.Is(err, client.ErrDenied) {
			t.Errorf("a key in a system keyspace: got %v", err)
		}
	})
}

func TestHoldEndsWithItsPermission(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		change := func(a client.AccessChange) client.Access {
			return must(m.Node.API().Call(t.Context(), &client.Call{Op: client.OpChangeAccess, Key: "app", Access: &a})).Document.(client.Access)
		}
		p := m.Client(&client.DialOptions{AccessToken: change(client.AccessChange{Write: []string{"_services/web/", "ks"}, Token: true}).Token})
		service := must(p.Hold(t.Context(), web))
		must(p.Hold(t.Context(), key("ks", "1")))
		change(client.AccessChange{Write: []string{"ks"}, Only: true})
		want(t, "after the revocation", m, "ks", "k=1")
		<-service.Done()
		if !errors.Is(service.Err(), client.ErrDenied) {
			t.Errorf("got %v, want ErrDenied", service.Err())
		}
	})
}

// HTTP clients close a response that stays silent, as fetch in Node.js does after five minutes.
func TestHoldSendsHeartbeats(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		for accept, want := range map[string]string{
			"*/*":               `{"keepalive_ms":0,"type":"held"}` + "\n" + strings.Repeat(`{"type":"heartbeat"}`+"\n", 2),
			"text/event-stream": "event: held\ndata: {\"keepalive_ms\":0,\"type\":\"held\"}\n\n" + strings.Repeat("event: heartbeat\ndata: {\"type\":\"heartbeat\"}\n\n", 2),
		} {
			req := must(http.NewRequest("POST", "http://"+m.Node.APIAddr()+"/v1/hold", strings.NewReader(`{"keyspace":"ks","key":"k"}`)))
			req.Header.Set("Accept", accept)
			resp := must(m.HTTPClient().Do(req))
			time.AfterFunc(40*time.Second, func() { resp.Body.Close() })
			if got, _ := io.ReadAll(resp.Body); string(got) != want {
				t.Errorf("%s: got %q, want %q", accept, got, want)
			}
		}
	})
}

func TestQuietHoldSendsNoUnaskedLine(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a", QuietHolds: true})
		nodetest.AwaitReady(t, m)
		const held, heartbeat, released = `{"keepalive_ms":0,"type":"held"}` + "\n", `{"type":"heartbeat"}` + "\n", `{"type":"released"}` + "\n"
		for _, test := range []struct{ query, accept, want string }{
			{"timeout=40s", "*/*", held + "  " + released},
			{"stream", "*/*", held + " " + heartbeat + released},
			{"timeout=20s", "text/event-stream", "event: held\ndata: " + held + "\nevent: heartbeat\ndata: " + heartbeat + "\nevent: released\ndata: " + released + "\n"},
		} {
			body, w := io.Pipe()
			go func() {
				defer w.Close()
				io.WriteString(w, `{"keyspace":"ks","key":"k"}`)
				if test.query == "stream" {
					time.Sleep(20 * time.Second)
					io.WriteString(w, "\n")
					time.Sleep(time.Second)
				}
			}()
			req := must(http.NewRequest("POST", "http://"+m.Node.APIAddr()+"/v1/hold?"+test.query, body))
			req.Header.Set("Accept", test.accept)
			resp := must(m.HTTPClient().Do(req))
			got, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if string(got) != test.want {
				t.Errorf("%s: got %q, %v; want %q", test.query, got, err, test.want)
			}
		}
	})
}

func TestHoldEndsInFrozenKeyspace(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 1})[0]
		h := must(m.Node.Hold(t.Context(), key("app", "v")))
		must(m.Client(nil).ChangeSettings(t.Context(), "app", client.SettingsChange{Frozen: new(true)}))
		want(t, "after the freeze", m, "app", "k=v")
		if err := h.Close(); err != nil {
			t.Error(err)
		}
		want(t, "after the end of the hold", m, "app", "")
	})
}

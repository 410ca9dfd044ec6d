package agent

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	miekg "github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// virtualOptions returns the options of an agent without a disk on a new machine.
func virtualOptions(c *nodetest.Cluster) (Options, *nodetest.Machine) {
	m, s := c.NewMachine(node.Config{Name: "host-1"}), DefaultSettings()
	s.Name, s.Durability, s.Bind, s.HTTP = "host-1", "memory", m.Host.Addr(7950), m.Host.Addr(7951)
	return Options{Settings: s, System: virtualSystem{m}, LookupEnv: func(name string) (string, bool) {
		return "", name == "GOGC" || name == "GOMEMLIMIT" // leave the test's garbage collector alone
	}}, m
}

func TestEndpointsAnswerWhileEnrolling(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		o, m := virtualOptions(c)
		s := &o.Settings
		s.Join, s.Consul.Addr, s.Redis.Addr = []string{s1.JoinAddr(false)}, m.Host.Addr(8500), m.Host.Addr(6379)
		c.Net.Isolate("s1")
		started := make(chan *Agent, 1)
		go func() {
			a, err := Start(t.Context(), o)
			if err != nil {
				t.Error(err)
			}
			started <- a
		}()
		nodetest.Settle(5 * time.Second)
		expect := func(addr, request, want string) {
			t.Helper()
			conn, err := m.Host.DialTCP(t.Context(), addr)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(4 * time.Second))
			io.WriteString(conn, request)
			if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.HasPrefix(line, want) {
				t.Errorf("%q: got %q, %v; want %q", request, line, err, want)
			}
		}
		const get = "GET /v1/agent/self HTTP/1.1\r\nHost: localhost\r\n\r\n"
		expect(s.Consul.Addr, get, "HTTP/1.1 500")
		expect(s.Redis.Addr, "PING\r\n", "-LOADING the agent is starting: it is waiting for ")

		c.Net.Heal()
		if a := <-started; a != nil {
			defer a.Stop(context.Background())
			nodetest.Settle(10 * time.Second)
			expect(s.Consul.Addr, get, "HTTP/1.1 403")
		}
	})
}

func TestEndpointsWaitWhileEnrolling(t *testing.T) {
	for _, setting := range []string{"2m", "forever"} {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			s1 := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
			o, m := virtualOptions(c)
			s := &o.Settings
			s.Join, s.Redis.Addr, s.StartupWait = []string{s1.JoinAddr(false)}, m.Host.Addr(6379), setting
			c.Net.Isolate("s1")
			time.AfterFunc(10*time.Second, c.Net.Heal)
			reply := make(chan string, 1)
			time.AfterFunc(2*time.Second, func() {
				conn, err := m.Host.DialTCP(t.Context(), s.Redis.Addr)
				if err != nil {
					reply <- err.Error()
					return
				}
				defer conn.Close()
				io.WriteString(conn, "QUIT\r\n")
				line, _ := bufio.NewReader(conn).ReadString('\n')
				reply <- line
			})
			a, err := Start(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			defer a.Stop(context.Background())
			if got := <-reply; got != "+OK\r\n" {
				t.Errorf("%s: got %q", setting, got)
			}
		})
	}
}

func TestStartupWaitSetting(t *testing.T) {
	for text, want := range map[string]time.Duration{"": 0, "0": 1, "1m": time.Minute, "forever": -1} {
		s := Settings{StartupWait: text}
		if got := s.nodeConfig(OSSystem{}, nil).StartupWait; got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
	for _, text := range []string{"-1s", "3", "never"} {
		s := Settings{Durability: "memory", Datacenter: defaultDatacenter, StartupWait: text}
		if errs := s.validate(""); len(errs) != 1 {
			t.Errorf("%q: got %v, want one error", text, errs)
		}
	}
}

// An idleSocket receives nothing, and records whether it was read.
type idleSocket struct {
	net.PacketConn
	read bool
}

func (s *idleSocket) SetReadDeadline(time.Time) error { return nil }

func (s *idleSocket) ReadFrom([]byte) (int, net.Addr, error) {
	s.read = true
	return 0, nil, net.ErrClosed
}

func TestQueriesWaitForQuickEnrollment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var socket idleSocket
		stop := failQueries(&socket, 3*time.Second)
		time.Sleep(2 * time.Second)
		stop()
		time.Sleep(time.Minute)
		if socket.read {
			t.Error("the queries were not left for the DNS server")
		}
	})
}

func TestQueriesFailWhileEnrolling(t *testing.T) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	defer failQueries(conn, 0)()
	reply, _, err := (&miekg.Client{Timeout: time.Minute}).Exchange(new(miekg.Msg).SetQuestion("web.service.consul.", miekg.TypeA), conn.LocalAddr().String())
	if err != nil || reply.Rcode != miekg.RcodeServerFailure {
		t.Errorf("got %v, %v", reply, err)
	}
}

func TestMistakesInServiceFiles(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		o, _ := virtualOptions(c)
		paths := []string{filepath.Join(t.TempDir(), "a.hcl")}
		write := func(text string) {
			if err := os.WriteFile(paths[0], []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		o.Settings.ServiceFiles = paths
		write(`check { name = "up" ttl = "1h" service_id = "none" }`)
		if _, errs := Check(t.Context(), o, ""); len(errs) != 1 || !strings.Contains(errs[0].Error(), "which is not defined") {
			t.Errorf("check a check of an undefined service: got %v", errs)
		}

		const right, misspelled = `service { name = "web" } node_meta { name = "a" }`, `servcie { name = "web" }`
		write(misspelled)
		a, err := Start(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		defer a.Stop(context.Background())
		for i, step := range []struct {
			text  string
			fails bool
		}{{misspelled, false}, {right, false}, {misspelled, true}, {`chekc { id = "up" ttl = "1h" }`, true}} {
			write(step.text)
			if _, _, err := a.reloadServiceFiles(t.Context(), paths); (err != nil) != step.fails {
				t.Errorf("reload %d: got %v", i, err)
			}
		}
		if local, err := a.node.Services().Local(t.Context()); len(local.Instances) != 1 {
			t.Errorf("a rejected reload has left %+v, %v", local.Instances, err)
		}
	})
}

func TestSandboxHint(t *testing.T) {
	for status, want := range map[string]bool{"CapBnd:\t0000000000000000\n": true, "CapBnd:\t0000000000000400\n": true, "CapBnd:\t0000000000002000\n": false, "": false} {
		if got := lacksRawSockets(status); got != want {
			t.Errorf("%q: got %t", status, got)
		}
	}
	if got := withSandboxHint(2, strings.Repeat("x", 5000)); len(got) != 4096 || !strings.HasSuffix(got, sandboxHint) {
		t.Errorf("got %d bytes that end in %q", len(got), got[len(got)-200:])
	}
}

// lateDisk is a [System] that calls mount while the agent checks its settings.
type lateDisk struct {
	System
	mount func()
}

func (sys lateDisk) Configure(cfg *node.Config) {
	sys.mount()
	sys.System.Configure(cfg)
}

// After a conflict, systemd would not restart the agent, although its data is back.
func TestDiskAppearsWhileEnrolledAgentRefusesToStart(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		member := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		member.Stop()
		o, _ := virtualOptions(c)
		s := &o.Settings
		o.Enrolled, s.Name, s.Durability, s.DataDir = true, member.Name(), "async", t.TempDir()
		o.System = lateDisk{o.System, func() {
			if err := os.CopyFS(s.DataDir, os.DirFS(member.Config.DataDir)); err != nil {
				t.Error(err)
			}
		}}
		_, err := Start(t.Context(), o)
		if _, ok := errors.AsType[*usererr.UsageError](err); !ok {
			t.Errorf("got %T %v, want a usage error, which systemd retries", err, err)
		}
	})
}

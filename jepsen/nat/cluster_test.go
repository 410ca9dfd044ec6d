//go:build linux && integration

package nat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/process"
)

const meshPort = ":7950"

// A cluster runs one meshkv agent on each host of a network.
type cluster struct {
	t       *testing.T
	net     *network
	binary  string
	dir     string
	token   string // join token; empty if the cluster is not secured
	starter *process.Starter
	agents  []*agent
}

type agent struct {
	host
	c    *cluster
	cmd  *exec.Cmd
	http http.Client
}

func newCluster(t *testing.T, binary string, secured bool) *cluster {
	dir, err := os.MkdirTemp("", "nat") // Unix socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, binary: binary, dir: dir, starter: process.NewStarter()}
	t.Cleanup(func() {
		for _, a := range c.agents {
			if t.Failed() {
				t.Logf("log of %s:\n%s", a.name, process.Tail(a.path("log")))
			}
			a.kill()
		}
		c.starter.Close()
		if err := errors.Join(c.net.close(), os.RemoveAll(dir)); err != nil {
			t.Error(err)
		}
	})
	if c.net, err = newNetwork(3, 2, 2); err != nil {
		t.Fatal(err)
	}
	if secured {
		if out, err := exec.Command(binary, "ca", "init", "--out", filepath.Join(dir, "ca")).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		token, err := os.ReadFile(filepath.Join(dir, "ca", "join-token"))
		if err != nil {
			t.Fatal(err)
		}
		c.token = strings.TrimSpace(string(token))
	}
	for _, h := range c.net.hosts {
		a := &agent{host: h, c: c}
		a.http = http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: a.dial}}
		c.agents = append(c.agents, a)
		a.start()
	}
	return c
}

func (a *agent) path(name string) string { return filepath.Join(a.c.dir, a.name+"."+name) }

func (a *agent) start() {
	t, seed := a.c.t, publicAddr(1).String()+meshPort
	t.Helper()
	args := []string{"agent", "--name", a.name, "--data-dir", a.path("data"), "--bind", a.addr.String() + meshPort, "--http", "127.0.0.1:7951", "--join"}
	switch {
	case a.c.token == "":
		args = append(args, seed, "--insecure")
	case a.name == "o1":
		args = append(args, publicAddr(2).String()+meshPort, "--authority", filepath.Join(a.c.dir, "ca", "authority.pem"))
	default:
		args = append(args, a.c.token+"@"+seed)
	}
	log, err := os.OpenFile(a.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	program := a.c.binary
	if a.name == "o3" && a.c.token == "" && *third != "" {
		program = *third
	}
	a.cmd = exec.Command(program, args...)
	a.cmd.Stdout, a.cmd.Stderr = log, log
	if err := a.c.starter.Start(a.cmd, a.ns); err != nil {
		t.Fatal(err)
	}
}

func (a *agent) kill() {
	if a.cmd != nil && a.cmd.Process != nil {
		a.cmd.Process.Kill()
		a.cmd.Wait()
		a.cmd = nil
	}
}

// dial connects to the agent's API from its own host. In a secured cluster it uses the
// admin socket, which needs no credentials.
func (a *agent) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if a.c.token == "" {
		return a.ns.DialContext(ctx, network, addr)
	}
	var d net.Dialer
	return d.DialContext(ctx, "unix", filepath.Join(a.path("data"), "meshkv.sock"))
}

func (a *agent) do(method, path string, answer any) error {
	req, err := http.NewRequestWithContext(a.c.t.Context(), method, "http://127.0.0.1:7951"+path, strings.NewReader(a.name))
	if err != nil {
		return err
	}
	resp, err := a.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	if err == nil && answer != nil {
		err = json.Unmarshal(body, answer)
	}
	return err
}

// members returns the member names that a knows, grouped by status.
func (a *agent) members() (map[string][]string, error) {
	var answer struct {
		Members []struct{ Name, Status string }
	}
	err := a.do("GET", "/v1/members", &answer)
	states := make(map[string][]string)
	for _, m := range answer.Members {
		states[m.Status] = append(states[m.Status], m.Name)
	}
	return states, err
}

// announce puts an ephemeral key named after the agent.
func (a *agent) announce() error {
	return a.do("PUT", "/v1/kv/machines/"+a.name+"?ephemeral=true", nil)
}

// checkView returns an error unless a sees exactly the given members alive, suspects
// none, and can read each member's key.
func (a *agent) checkView(names []string) error {
	states, err := a.members()
	if err != nil {
		return fmt.Errorf("%s: %w", a.name, err)
	}
	if !slices.Equal(states["alive"], names) || len(states["suspect"]) > 0 {
		return fmt.Errorf("%s sees %v", a.name, states)
	}
	for _, name := range names {
		if err := a.do("GET", "/v1/kv/machines/"+name, nil); err != nil {
			return fmt.Errorf("%s reads the key of %s: %w", a.name, name, err)
		}
	}
	return nil
}

// running returns the running agents and their sorted names.
func (c *cluster) running() (running []*agent, names []string) {
	for _, a := range c.agents {
		if a.cmd != nil {
			running, names = append(running, a), append(names, a.name)
		}
	}
	slices.Sort(names)
	return running, names
}

// checkViews returns nil if every running agent sees every running agent.
func (c *cluster) checkViews() error {
	running, names := c.running()
	var errs []error
	for _, a := range running {
		errs = append(errs, a.checkView(names))
	}
	return errors.Join(errs...)
}

// await polls check until it returns nil, and returns how long that took. It fails the
// test after two minutes.
func (c *cluster) await(what string, check func() error) time.Duration {
	c.t.Helper()
	start := time.Now()
	for {
		err := check()
		took := time.Since(start)
		if err == nil {
			c.t.Logf("%s after %v", what, took.Round(100*time.Millisecond))
			return took
		}
		if took > 2*time.Minute {
			c.t.Fatalf("%s: not within %v:\n%v", what, took, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// cutPower takes the host's link down and then kills the agent, so that its peers
// receive no FIN or RST.
func (a *agent) cutPower() {
	a.c.t.Helper()
	if err := netlab.Turn(a.switchNS, a.name, false); err != nil {
		a.c.t.Fatal(err)
	}
	a.kill()
}

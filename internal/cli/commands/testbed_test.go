package commands

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/clitest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A testbed runs meshkv commands, including "meshkv agent", in this process, in
// virtual time and on an in-memory network. Package nodetest explains the rules
// for such tests.
type testbed struct {
	*clitest.Bed
	t        *testing.T
	cluster  *nodetest.Cluster
	operator *virtualSystem // runs all commands except the agents
}

// runTestbed calls test with an empty test bed. The test runs in parallel with
// others.
func runTestbed(t *testing.T, test func(t *testing.T, bed *testbed)) {
	t.Helper()
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		bed := &testbed{Bed: &clitest.Bed{Cluster: c}, t: t, cluster: c}
		bed.operator = bed.newSystem()
		test(t, bed)
	})
}

// command prepares a command on the operator's machine.
func (bed *testbed) command(args ...string) *command { return bed.operator.command(args...) }

// meshkv runs a command on the operator's machine.
func (bed *testbed) meshkv(args ...string) result {
	bed.t.Helper()
	return bed.command(args...).run()
}

// must is like meshkv for a command that has to succeed, and returns its stdout.
func (bed *testbed) must(args ...string) string {
	bed.t.Helper()
	return bed.command(args...).must()
}

// awaitOutput repeats a command until it prints want.
func (bed *testbed) awaitOutput(want string, args ...string) {
	bed.t.Helper()
	nodetest.AwaitNil(bed.t, func() error {
		if r := bed.meshkv(args...); r.stdout != want {
			return fmt.Errorf("meshkv %s: got %+v, want %q", strings.Join(args, " "), r, want)
		}
		return nil
	})
}

// dial connects a client from the operator's machine, until the test ends.
func (bed *testbed) dial(addr, accessToken string) *client.Client {
	bed.t.Helper()
	c, err := client.Dial(bed.t.Context(), addr, &client.DialOptions{AccessToken: accessToken, DialTo: bed.operator.DialAPI})
	if err != nil {
		bed.t.Fatalf("dial %s: %v", addr, err)
	}
	bed.t.Cleanup(func() { c.Close() })
	return c
}

// httpClient returns a client that sends all requests to one API address.
func (bed *testbed) httpClient(addr string) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return bed.operator.DialAPI(ctx, addr) },
	}}
}

// takenAddr returns an address of the operator's machine that is in use.
func (bed *testbed) takenAddr() string {
	bed.t.Helper()
	l, err := bed.operator.Listen("127.0.0.1:0")
	if err != nil {
		bed.t.Fatal(err)
	}
	bed.t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// deadAddr returns an address that refuses connections.
func (bed *testbed) deadAddr() string { return bed.cluster.Net.Host("dead").Addr(7951) }

// A virtualSystem is one machine of a test bed.
type virtualSystem struct {
	*clitest.System
	bed     *testbed
	machine *nodetest.Machine
}

func (bed *testbed) newSystem() *virtualSystem {
	s := bed.NewSystem()
	return &virtualSystem{s, bed, s.Machine}
}

// command prepares a command on this machine.
func (s *virtualSystem) command(args ...string) *command {
	c := newCommand(s.bed.t, args...).withEnv(clitest.Env())
	c.app.sys, c.app.dial = s, s.DialNode
	return c
}

// A testAgent is "meshkv agent" on its own virtual machine. It keeps its addresses and
// its data directory across restarts. A test may edit the settings between starts.
type testAgent struct {
	name, dir  string
	bind, http string
	join       []string
	flags      []string // further arguments
	env        map[string]string
	service    packaged.Service // zero if the package is not installed

	log *output // stderr of the most recent start

	t   *testing.T
	sys *virtualSystem
	cmd *command
}

// newAgent adds a machine with an empty disk, and does not start its agent.
func (bed *testbed) newAgent(name string, join ...string) *testAgent {
	sys := bed.newSystem()
	host := sys.machine.Host
	return &testAgent{t: bed.t, sys: sys, name: name, dir: sys.machine.Disk.Dir, bind: host.Addr(7950), http: host.Addr(7951), join: join}
}

// startServer starts the only server of a cluster that is not secured.
func (bed *testbed) startServer(name string) *testAgent {
	bed.t.Helper()
	return bed.newAgent(name).withFlags("--server", "--bootstrap-servers", name).start()
}

// startSecured starts the first node of a secured cluster.
func (bed *testbed) startSecured(name string) *testAgent {
	bed.t.Helper()
	return bed.newAgent(name).withFlags("--init").start()
}

// threeAgents starts a cluster without servers that is not secured.
func (bed *testbed) threeAgents() []*testAgent {
	bed.t.Helper()
	first := bed.newAgent("host-1").start()
	agents := []*testAgent{first, bed.newAgent("host-2", first.bind).start(), bed.newAgent("host-3", first.bind).start()}
	first.join = []string{agents[1].bind, agents[2].bind} // seeds for when the first agent restarts
	for _, a := range agents {
		a.awaitAlive(3)
	}
	return agents
}

func (a *testAgent) withFlags(flags ...string) *testAgent {
	a.flags = append(a.flags, flags...)
	return a
}

// start starts the agent and waits until it serves.
func (a *testAgent) start() *testAgent {
	a.t.Helper()
	if !a.tryStart() {
		a.t.Fatalf("%s did not start", a.name)
	}
	return a
}

// tryStart is like start, but returns false if the agent exits instead.
func (a *testAgent) tryStart() bool {
	args := []string{"agent", "-o", "json", "--name", a.name, "--data-dir", a.dir, "--bind", a.bind, "--http", a.http, "--join", strings.Join(a.join, ",")}
	a.cmd = a.sys.command(append(args, a.flags...)...).withEnv(a.env)
	a.cmd.app.service = a.service
	a.log = &a.cmd.stderr
	reviewLog(a.t, a.name, a.log)
	return a.cmd.start().stdout.AwaitLine()
}

// reviewLog checks at the end of the test that an agent has logged no token, and
// prints the log if the test has failed.
func reviewLog(t *testing.T, name string, log *output) {
	t.Cleanup(func() {
		if display.ContainsToken([]byte(log.String())) {
			t.Errorf("the log of %s contains a token", name)
		}
		if t.Failed() {
			t.Logf("log of %s:\n%s", name, log)
		}
	})
}

// stop has the effect of SIGTERM, after which the agent must exit with code 0.
func (a *testAgent) stop() {
	a.t.Helper()
	if code := a.cmd.interrupt().code; code != codeOK {
		a.t.Errorf("stop %s: code %d, want 0", a.name, code)
	}
}

// kill has the effect of kill -9, in the same way as [nodetest.Machine.Crash].
func (a *testAgent) kill() {
	a.t.Helper()
	m := a.sys.machine
	files := m.Disk.Snapshot()
	m.Host.Kill()
	a.cmd.interrupt()
	synctest.Wait()
	m.Disk.RollBack(files)
	m.Host.Revive()
}

// exitCode waits until the agent exits by itself.
func (a *testAgent) exitCode() int {
	a.t.Helper()
	return a.cmd.wait().code
}

// socket returns the address of a secured agent's Unix socket.
func (a *testAgent) socket() string {
	return remote.UnixScheme + filepath.Join(a.dir, agent.SocketFile)
}

// joinLine creates a join token at a secured server, and returns it as a value for
// --join.
func (a *testAgent) joinLine(flags ...string) string {
	a.t.Helper()
	return strings.TrimSpace(a.sys.bed.must(append([]string{"join-token", "-o", "raw", "--addr", a.socket()}, flags...)...))
}

// connect returns a client with all permissions, and a context for its calls.
func (a *testAgent) connect() (context.Context, *client.Client) {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(a.t.Context(), waitTimeout)
	a.t.Cleanup(cancel)
	if a.sys.bed.HasSocket(filepath.Join(a.dir, agent.SocketFile)) {
		return ctx, a.sys.bed.dial(a.socket(), "")
	}
	return ctx, a.sys.bed.dial(a.http, "")
}

// awaitAlive waits until the agent sees exactly want live members, including
// itself, and has a link to each of the others.
func (a *testAgent) awaitAlive(want int) {
	a.t.Helper()
	ctx, c := a.connect()
	defer c.Close()
	nodetest.Await(a.t, fmt.Sprintf("%s sees %d live members", a.name, want), func() bool {
		st, err := c.Status(ctx)
		if err != nil {
			a.t.Fatalf("status of %s, while waiting for %d live members: %v", a.name, want, err)
		}
		return st.Members[client.MemberAlive] == want && len(st.Links) == want-1
	})
}

// awaitStatus waits until the agent reports that status for a member.
func (a *testAgent) awaitStatus(member string, want client.MemberStatus) {
	a.t.Helper()
	ctx, c := a.connect()
	defer c.Close()
	nodetest.Await(a.t, fmt.Sprintf("%s sees %s as %s", a.name, member, want), func() bool {
		members, err := c.Members(ctx)
		if err != nil {
			a.t.Fatalf("members of %s, while waiting for %s to be %s: %v", a.name, member, want, err)
		}
		return slices.ContainsFunc(members, func(m client.Member) bool { return m.Name == member && m.Status == want })
	})
}

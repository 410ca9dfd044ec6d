package plans

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/clitest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// The keyspaces of every run.
const (
	placementTable = "_system"
	mainSpace      = "data" // a strong keyspace
	eventualSpace  = "events"
)

var zoneNames = []string{"a", "b", "c"}

// procedureTimeout bounds each wait for a signal, in virtual time. It exceeds the five
// minutes after which a dead voter is replaced.
const procedureTimeout = 7 * time.Minute

// An operatorRun is one execution of a plan. Only the test's goroutine uses it.
//
// Its methods report a violation by calling failf, which unwinds to execute. They do
// not fail the test, because the shrinker needs to run failing plans.
type operatorRun struct {
	t           *testing.T
	bed         *clitest.Bed
	workstation *clitest.System // runs the clients, and all commands except the agents and the doctor of fault plans
	plan        operator.Plan   // after a violation, truncated to the steps that were reached
	oracle      *operator.Oracle
	counts      func() (writes, grants int) // of the oracle that judges the run
	load        *clientLoad
	onAddNode   func(*managedNode) // may be nil

	nodes       []*managedNode  // the operator's inventory, oldest first
	named       int             // number of node names assigned so far
	strong      []string        // strong keyspaces, without the placement table
	destroyed   map[string]bool // IDs of replicas whose Raft state was deleted
	accessToken string          // empty unless the cluster is secured
	savedCA     string          // the file of the CA for a new cluster; if empty, the cluster creates a CA
	restored    result          // of the last restore into a running cluster
	backup      *savedBackup
	lastVerdict string // doctor's most recent result
	reached     int    // number of steps that have started
	starts      int    // number of agents started so far
	// faultsEnd is when the last fault so far is healed.
	faultsEnd    time.Time
	majorityLost bool // the current step has destroyed a majority of some group

	timeline  clitest.Output // what the operator did
	log       clitest.Output // the timeline, interleaved with the logs of all nodes
	skipped   []string
	pairs     operator.Coverage
	commands  sync.Map // its keys are the first two words of each command line that has run
	histories []string // paths of the workloads' histories
	violation *operator.Violation
	elapsed   time.Duration
}

func newOperatorRun(t *testing.T, c *nodetest.Cluster, plan operator.Plan) *operatorRun {
	bed := &clitest.Bed{Cluster: c}
	oracle := new(operator.Oracle)
	return &operatorRun{t: t, bed: bed, workstation: bed.NewSystem(), plan: plan, oracle: oracle, counts: oracle.Counts, load: newClientLoad(oracle, tier.Rand(t)), destroyed: make(map[string]bool)}
}

// execute calls script, and records the violation that ends it, if any.
func (r *operatorRun) execute(script func()) {
	start := time.Now()
	defer func() {
		r.elapsed = time.Since(start)
		failure := recover()
		if v, ok := failure.(*operator.Violation); ok {
			// Prefer a violation that the clients observed: it explains more than a
			// later failed check.
			if r.violation = r.oracle.Violation(); r.violation == nil {
				r.violation = v
			}
			r.notef("VIOLATION %v", v)
			r.plan.Steps = r.plan.Steps[:r.reached]
		} else if failure != nil {
			panic(failure)
		}
		r.load.stop()
	}()
	script()
}

// prepare creates the cluster and its keyspaces, and starts the clients.
func (r *operatorRun) prepare() {
	r.formCluster(r.plan.Servers, r.plan.Agents)
	r.createKeyspace(mainSpace)
	r.must(r.nodes[0], "keyspace", "create", eventualSpace)
	r.settle()
	r.load.start()
}

// beginStep announces the next step of the plan.
func (r *operatorRun) beginStep(step operator.Step) {
	r.reached++
	r.notef("STEP %d: %v", r.reached, step)
	time.Sleep(time.Duration(100+70*step.Target) * time.Millisecond) // lets the clients work, and varies the phase of timers
}

// performAndCheck executes a procedure, and checks the data and doctor's verdict.
func (r *operatorRun) performAndCheck(step operator.Step) {
	r.perform(step)
	r.checkData(r.nodes[(r.reached-1)%len(r.nodes)])
	if r.examine(); !step.Has(operator.Hurry) {
		r.settle()
	}
}

// operate is the script of a plan without faults.
func (r *operatorRun) operate() {
	r.prepare()
	for _, step := range r.plan.Steps {
		r.beginStep(step)
		r.performAndCheck(step)
	}
	r.settle()
	r.load.stop()
	for _, n := range r.nodes {
		r.checkData(n)
		r.checkLocalReplicas(n)
	}
}

// failf ends the run with a violation.
func (r *operatorRun) failf(rule operator.Rule, format string, args ...any) {
	panic(operator.Violationf(rule, format, args...))
}

// notef adds a line to the timeline.
func (r *operatorRun) notef(format string, args ...any) {
	line := string(display.RedactTokens([]byte(display.OneLine(fmt.Sprintf(format, args...)))))
	fmt.Fprintln(io.MultiWriter(&r.timeline, &r.log), time.Now().UTC().Format("15:04:05.000"), line)
}

// A managedNode is a node in the operator's inventory.
type managedNode struct {
	name          string
	number        int      // unique
	flags         []string // further flags of the agent
	misconfigured bool     // its flags make its endpoints useless
	server        bool
	zone          string
	nat           bool // the node is behind NAT
	partial       bool // the node replicates only mainSpace and eventualSpace
	// bootstrap holds the flags with which the node created the cluster. They stay in
	// its configuration until a step removes them.
	bootstrap   []string
	joinToken   string // empty unless secured; like bootstrap, it stays in the configuration
	enrolls     bool   // the next start must obtain a certificate with joinToken
	revocations int    // how often "meshkv revoke" has named it

	sys   *clitest.System
	addr  string // for --addr: the admin socket of a secured node, or else the API
	agent *command
	conn  *client.Client

	// process is what clients know about the node. It is nil before the first start.
	process atomic.Pointer[processState]
	// leaving is set from the start of "meshkv leave" until the process exits or refuses.
	leaving atomic.Bool
	// memoryFull is set while the node is at its memory limit.
	memoryFull atomic.Bool
	// diskFreed is when a fault of the disk's space has last ended, in Unix nanoseconds.
	diskFreed atomic.Int64
	// starvations counts the faults that keep the node short of CPU time.
	starvations atomic.Int32
}

// A processState describes a node's latest process. It is immutable.
type processState struct {
	pid      int
	changes  uint64 // counts the node's starts and signals
	stopping bool   // the operator has told the process to exit, or it has yet to enroll
	done     <-chan struct{}
	conn     *client.Client
	machine  *nodetest.Machine
}

// setStopping records whether the node's process may reject requests.
func (n *managedNode) setStopping(stopping bool) {
	if old := n.process.Load(); old != nil {
		p := *old
		p.changes, p.stopping = p.changes+1, stopping
		n.process.Store(&p)
	}
}

func (n *managedNode) running() bool {
	if n.agent == nil {
		return false
	}
	select {
	case <-n.agent.Done():
		return false
	default:
		return true
	}
}

func (n *managedNode) disk() *nodetest.Disk { return n.sys.Machine.Disk }

// diskFull reports whether the node's disk has no space at all.
func (n *managedNode) diskFull() bool {
	free, size := n.disk().Space()
	return free == 0 && size > 0
}

// addNode adds a node with a new name to the inventory, and does not start it.
func (r *operatorRun) addNode(server bool) *managedNode {
	r.named++
	n := &managedNode{name: fmt.Sprint("a", r.named), number: r.named, server: server, zone: zoneNames[0]}
	if server {
		n.name = fmt.Sprint("s", r.named)
	}
	r.nodes = append(r.nodes, n)
	r.provision(n)
	if r.onAddNode != nil {
		r.onAddNode(n)
	}
	return n
}

// provision assigns a new machine, with a new address and an empty disk, to a node.
func (r *operatorRun) provision(n *managedNode) {
	if n.sys != nil {
		r.unplug(n)
	}
	if n.sys = r.bed.NewSystem(); n.nat {
		r.hideBehindNAT(n)
	}
}

// hideBehindNAT lets only the operator and the clients open connections to a node's machine.
func (r *operatorRun) hideBehindNAT(n *managedNode) {
	host, network := n.sys.Machine.Host, r.bed.Cluster.Net
	host.Masquerade(network.Host("nat-" + host.Name()).IP())
	network.Block(testnet.Route{To: host.Name(), Traffic: testnet.Requests | testnet.Packets})
	network.Unblock(testnet.Route{From: r.workstation.Machine.Name(), To: host.Name()})
}

// unplug makes a node's machine drop all traffic, like a terminated instance.
func (r *operatorRun) unplug(n *managedNode) {
	r.bed.Cluster.Net.Block(testnet.Route{To: n.sys.Machine.Name()})
}

// removeNode removes a stopped node from the inventory.
func (r *operatorRun) removeNode(n *managedNode) {
	r.nodes = slices.DeleteFunc(r.nodes, func(other *managedNode) bool { return other == n })
	r.disconnect(n)
	r.unplug(n)
}

// filter returns the nodes for which keep is true.
func (r *operatorRun) filter(keep func(*managedNode) bool) []*managedNode {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(n *managedNode) bool { return !keep(n) })
}

func (r *operatorRun) servers() []*managedNode {
	return r.filter(func(n *managedNode) bool { return n.server })
}

// find returns the node with that name, or nil.
func (r *operatorRun) find(name string) *managedNode {
	for _, n := range r.nodes {
		if n.name == name {
			return n
		}
	}
	return nil
}

// contact returns the oldest running server that is not excluded, or nil.
func (r *operatorRun) contact(except ...*managedNode) *managedNode {
	for _, n := range r.nodes {
		if n.server && n.running() && !slices.Contains(except, n) {
			return n
		}
	}
	return nil
}

// formCluster starts a new cluster as the documentation describes.
func (r *operatorRun) formCluster(servers, agents int) {
	var founders []string
	for i := range servers + agents {
		n := r.addNode(i < servers)
		n.zone = zoneNames[i%max(r.plan.Zones, 1)%len(zoneNames)]
		switch {
		case n.server:
			founders = append(founders, n.name)
		case i < servers+r.plan.NAT:
			n.nat = true
			r.hideBehindNAT(n)
		case i < servers+r.plan.NAT+r.plan.Partial:
			n.partial = true
		}
	}
	founders = founders[:servers-(servers+1)%2] // round down to an odd count: 1, 3 or 5
	for i, n := range r.nodes {
		switch {
		case r.savedCA != "" && i == 0:
			n.bootstrap = []string{"--authority", r.savedCA, "--bootstrap-servers", n.name}
		case r.plan.Secured && i == 0:
			n.bootstrap = []string{"--init"}
		case r.plan.Secured:
			r.issueJoinToken(n, r.nodes[0])
		case i < len(founders):
			n.bootstrap = []string{"--bootstrap-servers", strings.Join(founders, ",")}
		}
		r.start(n)
	}
	r.awaitReady(r.nodes...)
	if r.plan.Secured {
		r.nodes[0].bootstrap = []string{"--init"} // the saved CA is needed only once
		r.accessToken = strings.TrimSpace(r.must(r.nodes[0], "token", "app", "--read", "*", "--write", "*", "-o", "raw"))
	}
}

func (r *operatorRun) createKeyspace(name string, flags ...string) {
	r.must(r.contact(), append([]string{"keyspace", "create", name, "--mode", "strong", "--timeout", "1m"}, flags...)...)
	r.strong = append(r.strong, name)
	r.load.setKeyspaces(r.strong)
}

// issueJoinToken puts a new join token into the configuration of a secured node.
func (r *operatorRun) issueJoinToken(n, issuer *managedNode) {
	if r.plan.Secured {
		line := r.must(issuer, "join-token", "-o", "raw", "--valid", "24h", fmt.Sprint("--server=", n.server))
		n.joinToken, _, _ = strings.Cut(line, "@")
		n.enrolls = true
	}
}

// otherServers returns the usual seeds of a node. As with configuration management,
// --join lists the current addresses of all other servers.
func (r *operatorRun) otherServers(n *managedNode) []*managedNode {
	return r.filter(func(other *managedNode) bool { return other != n && other.server })
}

// agentArgs returns the command line of the node.
func (n *managedNode) agentArgs(seeds []*managedNode) []string {
	var join []string
	for _, seed := range seeds {
		join = append(join, strings.TrimPrefix(n.joinToken+"@"+seed.sys.Machine.Host.Addr(7950), "@"))
	}
	args := []string{"agent", "-o", "json", "--name", n.name, "--data-dir", n.disk().Dir, "--zone", n.zone, "--join", strings.Join(join, ",")}
	if n.server {
		args = append(args, "--server")
	}
	if n.partial {
		args = append(args, "--keyspaces", mainSpace+","+eventualSpace)
	}
	return slices.Concat(args, n.bootstrap, n.flags)
}

// tryStart starts an agent, and reports whether it serves instead of exiting.
func (r *operatorRun) tryStart(n *managedNode, seeds []*managedNode) bool {
	args := n.agentArgs(seeds)
	r.notef("start %s at %v: %s", n.name, n.sys.Machine.Host.IP(), strings.Join(args[7:len(args)-len(n.flags)], " "))
	n.agent = newCommand(n.sys, args...)
	n.agent.Stderr = io.MultiWriter(&n.agent.stderr, prefixWriter{n.name + " ", &r.log})
	if r.plan.Churn || r.plan.Soak {
		n.agent.System = shortLivedSystem{n.sys}
	}
	// Clients can reach the process before it prints that it serves. If it has to enroll, it
	// need not serve until then, because the servers wait for the old process to be declared failed.
	r.starts++
	process := processState{pid: r.starts, stopping: n.enrolls, done: n.agent.Done(), conn: n.conn, machine: n.sys.Machine}
	if old := n.process.Load(); old != nil {
		process.changes = old.changes + 1
	}
	n.process.Store(&process)
	serves := n.agent.start(r.t).stdout.AwaitLine()
	if !serves {
		r.interrupt(n)
		r.notef("%s did not start: %s", n.name, lastLines(n.agent.stderr.String(), 1))
		return false
	}
	if n.enrolls {
		n.enrolls = false
		n.setStopping(false)
	}
	r.connect(n)
	r.load.burst()
	return true
}

func (r *operatorRun) start(n *managedNode) { r.startWithSeeds(n, r.otherServers(n)) }

func (r *operatorRun) startWithSeeds(n *managedNode, seeds []*managedNode) {
	if !r.tryStart(n, seeds) {
		r.failf(operator.Stuck, "%s does not start: %s", n.name, lastLines(n.agent.stderr.String(), 1))
	}
}

// connect points the operator's commands and the clients at the node's address. An
// existing connection stays if the address is the same, so sessions span restarts.
func (r *operatorRun) connect(n *managedNode) {
	addr := n.sys.Machine.Host.Addr(7951)
	if r.plan.Secured {
		addr = remote.UnixScheme + n.disk().Dir + "/" + agent.SocketFile
	}
	if n.conn == nil || addr != n.addr {
		r.disconnect(n)
		n.addr, n.conn = addr, r.dial(addr, "")
		r.load.setNode(n.name, n.conn)
		process := *n.process.Load()
		process.conn = n.conn
		n.process.Store(&process)
	}
}

func (r *operatorRun) disconnect(n *managedNode) {
	if n.conn != nil {
		r.load.setNode(n.name, nil)
		go n.conn.Close() // waits for its sessions to close, which must not delay the operator
		n.conn = nil
	}
}

func (r *operatorRun) dial(addr, accessToken string) *client.Client {
	o := &client.DialOptions{DialTo: r.workstation.DialAPI, AccessToken: accessToken, Lazy: true, FailFast: true, MaxBackoff: 250 * time.Millisecond}
	c, err := client.Dial(context.Background(), addr, o)
	if err != nil {
		r.t.Fatalf("dial %s: %v", addr, err)
	}
	r.t.Cleanup(func() { c.Close() })
	return c
}

// stop has the effect of SIGTERM.
func (r *operatorRun) stop(n *managedNode) {
	r.notef("stop %s", n.name)
	r.load.burst()
	full, hung := n.diskFull(), n.disk().Hung()
	r.interrupt(n)
	switch {
	case hung && n.agent.Code() == codeTimeout: // unlike a real process, the agent keeps the data directory locked after this exit
		r.kill(n)
	case full: // it reports the writes that it could not store
		r.oracle.Crash(n.name, time.Now())
	case n.agent.Code() != codeOK:
		r.failf(operator.Stuck, "%s exits with code %d after SIGTERM: %s", n.name, n.agent.Code(), lastLines(n.agent.stderr.String(), 1))
	}
}

func (r *operatorRun) interrupt(n *managedNode) {
	n.setStopping(true)
	n.agent.Interrupt()
	r.awaitExit(n)
}

func (r *operatorRun) awaitExit(n *managedNode) {
	select {
	case <-n.agent.Done():
	case <-time.After(time.Minute):
		r.failf(operator.Stuck, "%s does not exit", n.name)
	}
}

// kill has the effect of kill -9 on all nodes at the same instant. See
// [nodetest.Machine.Crash].
func (r *operatorRun) kill(nodes ...*managedNode) {
	r.load.burst()
	time.Sleep(4 * nodetest.Latency) // so that requests are in flight
	files := make([]nodetest.Snapshot, len(nodes))
	for i, n := range nodes {
		files[i] = n.disk().Snapshot()
	}
	for _, n := range nodes {
		r.terminate(n)
	}
	for i, n := range nodes {
		r.awaitExit(n)
		synctest.Wait()
		n.disk().RollBack(files[i])
		n.disk().Heal()
		n.sys.Machine.Host.Revive()
	}
}

// terminate disconnects a node's process from the network and the disk, and tells it to exit.
func (r *operatorRun) terminate(n *managedNode) {
	r.notef("kill %s", n.name)
	r.oracle.Crash(n.name, time.Now())
	n.setStopping(true)
	n.sys.Machine.Host.Kill()
	n.disk().Fail(syscall.EIO)
	n.agent.Interrupt()
}

// run runs a command against a node, without a terminal.
func (r *operatorRun) run(at *managedNode, args ...string) result {
	res := r.query(at, args...)
	r.notef("at %s: meshkv %s: exit %d %s", at.name, strings.Join(args, " "), res.code, res.stderr)
	r.log.Write(display.RedactTokens([]byte(res.stdout)))
	return res
}

// query is like run, but adds nothing to the timeline.
func (r *operatorRun) query(at *managedNode, args ...string) result {
	ctx, cancel := context.WithTimeout(context.Background(), 2*procedureTimeout)
	defer cancel()
	return r.queryContext(ctx, at, args...)
}

// queryContext is like query. Any goroutine may call it while the node keeps its address.
func (r *operatorRun) queryContext(ctx context.Context, at *managedNode, args ...string) result {
	return r.pipe(ctx, at, "", args...)
}

// pipe is like queryContext, and passes input on stdin.
func (r *operatorRun) pipe(ctx context.Context, at *managedNode, input string, args ...string) result {
	r.commands.Store(strings.Join(args[:min(len(args), 2)], " "), true)
	c := newCommand(r.workstation, args...)
	c.Env["MESHKV_ADDR"], c.Stdin = at.addr, input
	return c.run(ctx)
}

// must runs a command that has to succeed, and returns its stdout. If the command fails
// during a fault, the operator repeats it afterwards.
func (r *operatorRun) must(at *managedNode, args ...string) string {
	return r.mustRun(at, args...).stdout
}

// mustRun is like must, but returns the whole result.
func (r *operatorRun) mustRun(at *managedNode, args ...string) result {
	disturbed := r.disturbed(time.Now())
	res := r.run(at, args...)
	if res.code != codeOK && disturbed {
		time.Sleep(time.Until(r.faultsEnd.Add(recoveryTime)))
		res = r.run(at, args...)
	}
	if res.code != codeOK {
		r.failf(operator.Stuck, "at %s: meshkv %s: exit %d: %s", at.name, strings.Join(args, " "), res.code, display.OneLine(res.stderr))
	}
	return res
}

// recoveryTime is how long the operator's time limits stay suspended after a fault.
const recoveryTime = 10 * time.Second

// disturbed reports whether the cluster had yet to recover from a fault at time t.
func (r *operatorRun) disturbed(t time.Time) bool { return t.Before(r.faultsEnd.Add(recoveryTime)) }

func (r *operatorRun) awaitReady(nodes ...*managedNode) {
	for _, n := range nodes {
		if res := r.wait(n, procedureTimeout); res.code != codeOK {
			r.failf(operator.Stuck, "%s is not ready after %v: %s", n.name, procedureTimeout, display.OneLine(res.stderr))
		}
	}
}

// wait runs "meshkv wait". It first polls the status with backoff, because the
// command's own polling would take most of the test's CPU time.
func (r *operatorRun) wait(n *managedNode, timeout time.Duration, flags ...string) result {
	deadline := time.Now().Add(timeout)
	for pause := time.Millisecond; n.running() && time.Now().Before(deadline); pause = min(3*pause, time.Second) {
		st, err := n.conn.Status(context.Background())
		if err == nil && st.Ready && (st.SafeToStop || !slices.Contains(flags, "--safe-to-stop")) {
			break
		}
		time.Sleep(pause)
	}
	timeout = max(time.Until(deadline), 50*time.Millisecond)
	return r.run(n, append([]string{"wait", "--timeout", timeout.Round(time.Millisecond).String()}, flags...)...)
}

// retry calls try, with backoff, until it returns nil. Once the timeout has passed,
// its error is a violation of the rule.
func (r *operatorRun) retry(rule operator.Rule, timeout time.Duration, try func(context.Context) error) {
	if err := poll(timeout, 5*time.Second, try); err != nil {
		r.failf(rule, "after %v: %v", timeout, err)
	}
}

// poll is like retry, but returns the last error. Each call of try has its own timeout.
func poll(timeout, tryTimeout time.Duration, try func(context.Context) error) error {
	deadline := time.Now().Add(timeout)
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), tryTimeout)
		err := try(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(pause)
	}
}

// groups returns the Raft groups of the placement table and the strong keyspaces, each
// as its leader describes it.
func (r *operatorRun) groups(rule operator.Rule) map[string]client.StrongInfo {
	groups := make(map[string]client.StrongInfo)
	for _, keyspace := range append([]string{placementTable}, r.strong...) {
		r.retry(rule, time.Minute, func(ctx context.Context) (err error) {
			groups[keyspace], err = r.askLeader(ctx, keyspace)
			return err
		})
	}
	return groups
}

func (r *operatorRun) askLeader(ctx context.Context, keyspace string) (client.StrongInfo, error) {
	var answers []string
	for _, n := range r.filter((*managedNode).running) {
		info, err := n.conn.StrongInfo(ctx, keyspace)
		if err == nil && info.Leader == n.name {
			return info, nil
		}
		answers = append(answers, fmt.Sprintf("%s: leader %q, error %v", n.name, info.Leader, err))
	}
	return client.StrongInfo{}, fmt.Errorf("no node leads %s: %s", keyspace, strings.Join(answers, "; "))
}

// votersOf lists the voters of all groups.
func votersOf(groups map[string]client.StrongInfo) (voters []operator.Voter) {
	for _, keyspace := range slices.Sorted(maps.Keys(groups)) {
		for _, v := range groups[keyspace].Voters {
			if v.Role == "voter" {
				voters = append(voters, operator.Voter{Keyspace: keyspace, Server: v.Server, Replica: v.Replica})
			}
		}
	}
	return voters
}

// parseOutput decodes the JSON output of a command.
func (r *operatorRun) parseOutput(res result, v any) {
	if err := json.Unmarshal([]byte(res.stdout), v); err != nil {
		r.failf(operator.Stuck, "invalid output of a command: %v: %+v", err, res)
	}
}

// A prefixWriter starts each write, which is one log record, with a prefix.
type prefixWriter struct {
	prefix string
	to     io.Writer
}

func (w prefixWriter) Write(b []byte) (int, error) {
	_, err := w.to.Write(append([]byte(w.prefix), b...))
	return len(b), err
}

// The timeouts of plans with churn. They are so short that members are reaped, and their
// incarnations sealed and retired, within one run.
const (
	shortSealAfter   = time.Second
	shortReapAfter   = 15 * time.Second
	shortRenewAfter  = 30 * time.Second
	shortRetireAfter = 70 * time.Second
)

// A shortLivedSystem gives its agent the short timeouts.
type shortLivedSystem struct{ *clitest.System }

func (s shortLivedSystem) Configure(cfg *node.Config) {
	s.System.Configure(cfg)
	cfg.SealAfter, cfg.ReapAfter, cfg.RenewAfter, cfg.RetireAfter = shortSealAfter, shortReapAfter, shortRenewAfter, shortRetireAfter
}

package plans

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	// adviceDelay is how long a finding must last before the operator acts on it.
	adviceDelay = 5 * time.Second
	// adviceTimeout is how long a finding may outlast the command that it suggested.
	adviceTimeout = time.Minute
)

// checkData checks that a node serves every write that must not be lost.
func (r *operatorRun) checkData(n *managedNode) {
	if v := r.oracle.Violation(); v != nil {
		panic(v)
	}
	for _, keyspace := range r.strong {
		var lost *operator.Violation
		r.retry(operator.Unavailable, time.Minute, func(ctx context.Context) (err error) {
			lost, err = r.read(ctx, n, keyspace, time.Now(), nil)
			return err
		})
		if lost != nil { // a linearizable read must be correct at once, so do not retry
			panic(lost)
		}
	}
	r.awaitReplica(n, eventualSpace)
}

// checkLocalReplicas checks the node's own copies of the strong keyspaces.
func (r *operatorRun) checkLocalReplicas(n *managedNode) {
	for _, keyspace := range r.strong {
		r.awaitReplica(n, keyspace)
	}
}

// awaitReplica waits until a local read at the node has all writes made so far.
func (r *operatorRun) awaitReplica(n *managedNode, keyspace string) {
	since := time.Now()
	r.retry(operator.LostWrite, time.Minute, func(ctx context.Context) error {
		lost, err := r.read(ctx, n, keyspace, since, &client.ListOptions{Local: true})
		if lost != nil {
			return errors.New(lost.Detail)
		}
		return err
	})
}

// read lists a keyspace, and compares it with the writes acknowledged before since.
func (r *operatorRun) read(ctx context.Context, n *managedNode, keyspace string, since time.Time, o *client.ListOptions) (*operator.Violation, error) {
	call := operator.Call{Keyspace: keyspace, Node: n.name, Start: time.Now()}
	ks, err := n.conn.Keyspace(ctx, keyspace)
	if err != nil {
		return nil, fmt.Errorf("open %s at %s: %w", keyspace, n.name, err)
	}
	keys := make(map[string]bool)
	for entry, err := range ks.List(ctx, "", o) {
		if err != nil {
			return nil, fmt.Errorf("list %s at %s: %w", keyspace, n.name, err)
		}
		keys[entry.Key] = true
	}
	call.End = time.Now()
	return r.oracle.CheckRead(operator.Read{Call: call, Keys: keys, Linearizable: o == nil}, since), nil
}

// A doctorReport is the output of "meshkv doctor -o json".
type doctorReport struct {
	Well     bool
	Findings []doctor.Finding
	Nodes    []struct {
		Name  string
		Asked bool
		Error string
	}
}

// examine runs doctor, and checks its verdict if it reports a healthy cluster.
//
// Findings that a small cluster cannot avoid are removed. If they are the only ones,
// the cluster counts as healthy, so these verdicts are checked too.
func (r *operatorRun) examine() (report doctorReport) {
	running := r.filter((*managedNode).running)
	if len(running) == 0 {
		return report
	}
	at := running[int(time.Now().UnixMilli())%len(running)]
	res := r.query(at, "doctor", "-o", "json")
	if res.stdout == "" {
		r.notef("doctor at %s: exit %d %s", at.name, res.code, res.stderr)
		return report
	}
	r.parseOutput(res, &report)
	if all := len(report.Findings); all > 0 {
		report.Findings = slices.DeleteFunc(report.Findings, r.isUnavoidable)
		report.Well = len(report.Findings) == 0
		for _, n := range report.Nodes {
			report.Well = report.Well && n.Asked
		}
	}
	if verdict := fmt.Sprintf("well=%t %v", report.Well, report.Findings); verdict != r.lastVerdict {
		r.lastVerdict = verdict
		r.notef("doctor at %s: %s", at.name, verdict)
	}
	if report.Well && !time.Now().Before(r.faultsEnd) { // doctor may not have noticed a new fault yet
		r.checkHealthy()
	}
	return report
}

// isUnavoidable reports whether a finding asks for machines that the plan does not have.
func (r *operatorRun) isUnavoidable(f doctor.Finding) bool {
	switch f.Kind {
	case "servers":
		return len(r.servers()) < 3
	case "zone":
		used := make(map[string]bool)
		for _, n := range r.servers() {
			used[n.zone] = true
		}
		return len(used) < 3 && len(operator.SuggestedCommands(f.Action)) == 0
	case "memory":
		return len(f.Nodes) == 0 // the finding concerns the machine that runs the test
	}
	return false
}

// checkHealthy checks that the cluster is as healthy as doctor has just reported. No
// fault starts unless the operator causes it, so a later problem existed then too.
func (r *operatorRun) checkHealthy() {
	facts := operator.Facts{Destroyed: r.destroyed}
	for _, n := range r.nodes {
		if !n.running() {
			facts.Down = append(facts.Down, n.name)
			continue
		}
		facts.Running = append(facts.Running, n.name)
		if time.Until(n.sys.Machine.Now()).Abs() > 2*doctor.ClockTolerance {
			facts.WrongClocks = append(facts.WrongClocks, n.name)
		}
	}
	groups := r.groups(operator.FalseHealth)
	facts.Voters = votersOf(groups)
	if problems := facts.Problems(); len(problems) > 0 {
		r.failf(operator.FalseHealth, "%s", strings.Join(problems, "; "))
	}
	for _, n := range r.nodes {
		r.retry(operator.FalseHealth, maxWritePause, func(ctx context.Context) error {
			info, err := n.conn.StrongInfo(ctx, placementTable)
			if want := groups[placementTable].Group; err != nil || info.Group != want {
				return fmt.Errorf("%s uses placement table %q instead of %q (error: %v)", n.name, info.Group, want, err)
			}
			if err := r.load.write(ctx, n.name, n.conn, r.strong[len(r.strong)-1], operator.Strong); err != nil {
				return fmt.Errorf("strong write at %s: %w", n.name, err)
			}
			return nil
		})
	}
}

// checkAccessToken checks that every node of a secured cluster accepts the client.
func (r *operatorRun) checkAccessToken() {
	for _, n := range r.nodes {
		c := r.dial("https://"+n.sys.Machine.Host.Addr(7951), r.accessToken)
		r.retry(operator.Stuck, maxWritePause, func(ctx context.Context) error {
			if err := r.load.write(ctx, n.name, c, mainSpace, operator.Strong); err != nil {
				return fmt.Errorf("write with an access token at %s: %w", n.name, err)
			}
			return nil
		})
		c.Close()
	}
}

// settle runs the commands that doctor suggests until it reports a healthy cluster.
// All nodes of the inventory must be running, so any other member is gone permanently.
func (r *operatorRun) settle() {
	time.Sleep(time.Until(r.faultsEnd))
	var (
		deadline  = time.Now().Add(procedureTimeout)
		firstSeen = make(map[string]time.Time) // when each suggested command first appeared
		executed  = make(map[string]execution)
	)
	for pause := 250 * time.Millisecond; ; pause = min(2*pause, adviceDelay) {
		for _, n := range r.nodes {
			if !n.running() {
				r.failf(operator.Stuck, "%s has exited: %s", n.name, lastLines(n.agent.stderr.String(), 1))
			}
		}
		report := r.examine()
		if report.Well {
			return
		}
		if time.Now().After(deadline) {
			r.failf(operator.Stuck, "the cluster is not healthy after %v: %+v", procedureTimeout, report)
		}
		if !r.followAdvice(report.Findings, firstSeen, executed) && !r.correctSeeds(report.Findings) {
			time.Sleep(pause)
		}
	}
}

// An execution is a suggested command that was run.
type execution struct {
	result
	at       time.Time
	repeated bool
}

// followAdvice runs the commands of the first finding that is due, in order and exactly
// as printed. It reports whether there was such a finding.
func (r *operatorRun) followAdvice(findings []doctor.Finding, firstSeen map[string]time.Time, executed map[string]execution) (acted bool) {
	for _, f := range findings {
		if acted {
			break
		}
		commands := operator.SuggestedCommands(f.Problem + ". " + f.Action)
		for _, args := range commands {
			if !r.applies(args) {
				continue
			}
			line := strings.Join(args, " ")
			key := fmt.Sprint(line, commands) // a command is run again if it is part of different advice
			if _, seen := firstSeen[key]; !seen {
				firstSeen[key] = time.Now()
			}
			done, ran := executed[key]
			repeat := ran && !done.repeated && done.code != codeOK && strings.Contains(done.stderr, "repeat "+args[0]+" later")
			if repeat && time.Since(done.at) > adviceTimeout {
				executed[key], acted = execution{r.runAdvice(f, args), time.Now(), true}, true
				continue
			}
			if ran {
				if time.Since(done.at) > adviceTimeout && !isDiagnostic(args) {
					r.failf(operator.UselessAdvice, "%v after 'meshkv %s' (exit %d %s): %v", adviceTimeout, line, done.code, display.OneLine(done.stderr), f)
				}
				continue
			}
			if acted || time.Since(firstSeen[key]) >= adviceDelay {
				executed[key], acted = execution{r.runAdvice(f, args), time.Now(), false}, true
			}
		}
	}
	return acted
}

// correctSeeds restarts a node whose --join lists a former address, as doctor suggests,
// once there is no other finding. It reports whether it did.
func (r *operatorRun) correctSeeds(findings []doctor.Finding) bool {
	if len(findings) == 0 || slices.ContainsFunc(findings, func(f doctor.Finding) bool { return f.Kind != "seed" }) {
		return false
	}
	n := r.find(findings[0].Nodes[0])
	if slices.Equal(n.agent.Args, n.agentArgs(r.otherServers(n))) {
		return false
	}
	r.stop(n)
	r.start(n)
	r.awaitReady(n)
	return true
}

// applies reports whether the condition of a suggested command holds. Some are only
// suggested for servers that are lost permanently, which the operator knows.
func (r *operatorRun) applies(args []string) bool {
	switch args[0] {
	case "recover":
		return r.majorityLost
	case "force-leave", "decommission":
		if args[0] == "force-leave" && r.mayBeAlive(args[1:]) { // the command would refuse, and say to wait
			return false
		}
		return slices.Contains(args, "--undo") || !slices.ContainsFunc(args, func(name string) bool { return r.find(name) != nil })
	}
	return true
}

// mayBeAlive reports whether the failure detector of the oldest server has yet to notice
// that one of the named members is gone.
func (r *operatorRun) mayBeAlive(names []string) bool {
	members, err := r.contact().conn.Members(context.Background())
	return err != nil || slices.ContainsFunc(members, func(m client.Member) bool {
		return slices.Contains(names, m.Name) && (m.Status == client.MemberAlive || m.Status == client.MemberSuspect)
	})
}

// runAdvice runs a suggested command at a node that the finding names, or else at a server.
func (r *operatorRun) runAdvice(f doctor.Finding, args []string) result {
	at := r.contact()
	for _, name := range f.Nodes {
		if n := r.find(name); n != nil && n.server {
			at = n
			break
		}
	}
	r.load.burst()
	res := r.run(at, args...)
	if res.code != codeOK && strings.Contains(res.stderr, "--yes") { // on a terminal, the operator would confirm
		res = r.run(at, append(args, "--yes")...)
	}
	if res.code == codeUsage {
		r.failf(operator.UselessAdvice, "'meshkv %s' does not work as printed: %s: %v", strings.Join(args, " "), display.OneLine(res.stderr), f)
	}
	return res
}

// isDiagnostic reports whether a command only prints something, and so cannot clear a
// warning by itself. Such a warning must still end within procedureTimeout.
func isDiagnostic(args []string) bool {
	return slices.Contains([]string{"status", "members", "doctor", "diff", "wait", "join-token"}, args[0]) || args[0] == "voters" && len(args) == 2
}

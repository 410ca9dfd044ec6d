package plans

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	// maxWritePause bounds the time without a successful strong write while servers are
	// taken down one at a time. It allows for one election and the clients' timeouts.
	maxWritePause = 10 * time.Second
	// replicationLag bounds how far a replica of a healthy cluster is behind.
	replicationLag = time.Second

	maxAgents = 2
	maxStrong = 3 // maximum number of strong keyspaces
)

// perform executes a step, or records why it does not apply.
func (r *operatorRun) perform(s operator.Step) {
	procedure := map[operator.Procedure]func(operator.Step) (skipped string){
		operator.Replace: r.replace, operator.Wipe: r.replace, operator.WipeLog: r.replace, operator.ReplaceAll: r.replaceAll,
		operator.Grow: r.grow, operator.Shrink: r.shrink, operator.Leave: r.shrink, operator.Rename: r.rename,
		operator.Readdress: r.readdress, operator.Upgrade: r.upgrade, operator.WrongClock: r.wrongClock,
		operator.Backup: r.takeBackup, operator.Restore: r.restore, operator.Recover: r.loseMajority, operator.RecoverKeyspace: r.loseMajority,
		operator.RotateCA: r.rotateCA, operator.Revoke: r.revoke,
		operator.Create: r.create, operator.SetVoters: r.setVoters,
	}[s.Procedure]
	if procedure == nil {
		r.t.Fatalf("step %v needs TestFaultPlans", s)
	}
	if reason := procedure(s); reason != "" {
		r.skip(s, reason)
	}
}

func (r *operatorRun) skip(s operator.Step, reason string) {
	r.notef("skipped %v: %s", s, reason)
	r.skipped = append(r.skipped, fmt.Sprintf("%v (%s)", s, reason))
}

// target returns the node that a step acts on.
func (r *operatorRun) target(s operator.Step) *managedNode {
	if agents := r.filter(func(n *managedNode) bool { return !n.server }); s.Has(operator.Agent) && len(agents) > 0 {
		return agents[s.Target%len(agents)]
	}
	if s.Has(operator.Leader) {
		return r.find(r.groups(operator.Unavailable)[mainSpace].Leader)
	}
	servers := r.servers()
	return servers[s.Target%len(servers)]
}

// awaitSafeToStop waits for the signal that allows taking a server down. With three
// servers or more it must come. With fewer the operator does not wait for long, but
// still trusts the signal.
func (r *operatorRun) awaitSafeToStop(n *managedNode) bool {
	if !n.server {
		return true
	}
	if len(r.servers()) < 3 {
		return r.wait(n, 0, "--safe-to-stop").code == codeOK
	}
	if r.wait(n, 20*time.Second, "--safe-to-stop").code != codeOK {
		r.settle()
		if res := r.wait(n, 2*time.Minute, "--safe-to-stop"); res.code != codeOK {
			r.failf(operator.Stuck, "%s is never safe to stop in a healthy cluster of %d servers: %s", n.name, len(r.servers()), display.OneLine(res.stderr))
		}
	}
	return true
}

// takeDown stops or kills a node, as the step says.
func (r *operatorRun) takeDown(n *managedNode, s operator.Step) {
	if s.Has(operator.Kill) {
		r.kill(n)
	} else {
		r.stop(n)
	}
}

// forgetReplicas records that the Raft state of stopped nodes is about to be deleted.
func (r *operatorRun) forgetReplicas(groups map[string]client.StrongInfo, nodes ...*managedNode) {
	for _, n := range nodes {
		for _, info := range groups {
			for _, v := range info.Voters {
				if v.Server == n.name {
					r.destroyed[v.Replica] = true
				}
			}
		}
	}
}

// startEmpty starts a node that has an empty disk.
func (r *operatorRun) startEmpty(n *managedNode, s operator.Step) {
	r.oracle.Crash(n.name, time.Now())
	if !s.Has(operator.Leftover) {
		n.bootstrap = nil
	}
	seeds := r.otherServers(n)
	if n.bootstrap != nil && s.Has(operator.NoJoin) {
		seeds = nil
	}
	if r.plan.Secured && n.bootstrap != nil {
		// The node cannot enroll without a join token, so it has to refuse to start.
		if r.tryStart(n, seeds) {
			r.failf(operator.Stuck, "%s has created a second cluster with its leftover --init", n.name)
		}
		n.bootstrap, seeds = nil, r.otherServers(n)
	}
	r.issueJoinToken(n, r.contact(n))
	r.startWithSeeds(n, seeds)
}

// checkPause checks that strong writes have continued since start.
func (r *operatorRun) checkPause(start time.Time) {
	if r.disturbed(start) {
		return
	}
	if pause := r.oracle.LongestPause(start, time.Now()); pause > maxWritePause {
		r.failf(operator.Unavailable, "no strong write succeeded for %v, although it was safe to stop a server", pause)
	}
}

// replace restarts a node under its name, without some or all of its state.
func (r *operatorRun) replace(s operator.Step) (skipped string) {
	n := r.target(s)
	if !r.awaitSafeToStop(n) {
		return "not safe to stop"
	}
	r.replaceNode(n, s)
	return ""
}

// replaceAll replaces the servers like a StatefulSet: each one when the last is ready.
func (r *operatorRun) replaceAll(s operator.Step) (skipped string) {
	if !r.awaitSafeToStop(r.contact()) {
		return "not safe to stop"
	}
	for _, n := range r.servers() {
		r.replaceNode(n, s)
	}
	return ""
}

func (r *operatorRun) replaceNode(n *managedNode, s operator.Step) {
	groups, start := r.groups(operator.Unavailable), time.Now()
	var lagging, witness *managedNode
	if others := slices.DeleteFunc(r.votingNodes(groups[mainSpace]), func(v *managedNode) bool { return v == n }); s.Has(operator.Lagging) && n.server && len(others) == 2 {
		// Only n and the witness get the next writes. If n then voted as if it still
		// had them, it would elect the lagging server while the witness is down.
		lagging, witness = others[0], others[1]
		r.stop(lagging)
		r.awaitStrongWrite(witness)
		r.stop(witness)
	}
	r.takeDown(n, s)
	if len(r.nodes) > 2 && lagging == nil {
		r.examine()
	}
	r.forgetReplicas(groups, n)
	if lagging != nil {
		r.start(lagging)
	}
	switch s.Procedure {
	case operator.WipeLog:
		r.deleteRaftLog(n)
		r.start(n)
	case operator.Wipe:
		n.disk().Wipe()
		r.startEmpty(n, s)
	default:
		r.provision(n)
		r.startEmpty(n, s)
	}
	if witness != nil {
		time.Sleep(maxWritePause)
		r.start(witness)
	} else if s.Procedure != operator.ReplaceAll {
		r.examine()
	}
	r.awaitReady(n)
	if witness == nil {
		r.checkPause(start)
	}
}

func (r *operatorRun) deleteRaftLog(n *managedNode) {
	segments, _ := filepath.Glob(filepath.Join(n.disk().Dir, "strong", "raft-log", "*.seg")) // Glob fails only for an invalid pattern
	r.notef("delete %d Raft log segments of %s", len(segments), n.name)
	for _, path := range segments {
		if err := os.Remove(path); err != nil {
			r.t.Fatal(err)
		}
	}
}

// votingNodes returns the nodes that vote in a group, oldest first.
func (r *operatorRun) votingNodes(group client.StrongInfo) []*managedNode {
	return r.filter(func(n *managedNode) bool {
		return slices.ContainsFunc(group.Voters, func(v client.StrongVoter) bool { return v.Server == n.name && v.Role == "voter" })
	})
}

func (r *operatorRun) awaitStrongWrite(n *managedNode) {
	r.retry(operator.Unavailable, time.Minute, func(ctx context.Context) error {
		return r.load.write(ctx, n.name, n.conn, mainSpace, operator.Strong)
	})
}

func (r *operatorRun) grow(s operator.Step) (skipped string) {
	servers := len(r.servers())
	server := !s.Has(operator.Agent)
	if server && servers >= operator.MaxServers || !server && len(r.nodes)-servers >= max(maxAgents, r.plan.Agents+1) {
		return "too many nodes"
	}
	r.join(server, s)
	return ""
}

func (r *operatorRun) join(server bool, s operator.Step) {
	n := r.addNode(server)
	if s.Has(operator.Zoned) {
		n.zone = zoneNames[s.Target%len(zoneNames)]
	}
	r.issueJoinToken(n, r.contact())
	r.start(n)
	r.awaitReady(n)
}

// shrink removes a node without waiting for any signal: the commands themselves must
// either finish safely or refuse. Afterwards the operator discards the machine.
func (r *operatorRun) shrink(s operator.Step) (skipped string) {
	n := r.target(s)
	if s.Has(operator.Force) && n.server && len(r.servers()) == 1 {
		r.leaveByForce(n, s)
		return ""
	}
	if s.Procedure == operator.Shrink && !r.changeVoters(r.contact(), "decommission", n.name) {
		return "refused"
	}
	if !r.leave(n) {
		if s.Procedure == operator.Shrink {
			r.must(r.contact(), "decommission", n.name, "--undo")
		}
		return "refused"
	}
	return ""
}

// changeVoters runs a command that must succeed or refuse, and reports which it did.
func (r *operatorRun) changeVoters(at *managedNode, args ...string) bool {
	return r.judgeChange(args, r.tryChange(at, args))
}

func (r *operatorRun) tryChange(at *managedNode, args []string) result {
	r.load.burst()
	return r.run(at, append(slices.Clip(args), "--timeout", procedureTimeout.String())...)
}

// judgeChange reports whether a change of voters has succeeded. Otherwise it must have been refused.
func (r *operatorRun) judgeChange(args []string, res result) bool {
	if res.code != codeOK && res.code != codeConflict && res.code != codeUnavailable {
		r.failf(operator.Stuck, "meshkv %s neither finishes nor refuses: exit %d: %s", strings.Join(args, " "), res.code, display.OneLine(res.stderr))
	}
	return res.code == codeOK
}

func (r *operatorRun) leave(n *managedNode) bool {
	n.leaving.Store(true)
	defer n.leaving.Store(false)
	if n.setStopping(true); !r.changeVoters(n, "leave") {
		n.setStopping(false)
		return false
	}
	r.awaitExit(n)
	if r.removeNode(n); r.contact() == nil {
		r.failf(operator.LostWrite, "the last server, %s, has left without --force", n.name)
	}
	for _, v := range votersOf(r.groups(operator.Unavailable)) {
		if v.Server == n.name {
			r.failf(operator.Stuck, "%s has left, but is still a voter of %s", n.name, v.Keyspace)
		}
	}
	return true
}

// leaveByForce removes the last server, which must name the data that is lost.
func (r *operatorRun) leaveByForce(n *managedNode, s operator.Step) {
	r.takeBackup(s)
	if res := r.run(n, "leave", "--force"); res.code != codeOK || !strings.Contains(res.stderr, mainSpace) {
		r.failf(operator.Stuck, "leave --force: got %+v, want success and a warning about keyspace %s", res, mainSpace)
	}
	r.awaitExit(n)
	r.rebuild(s)
}

// rename replaces a server by one with a new name. The old one leaves, or is terminated.
func (r *operatorRun) rename(s operator.Step) (skipped string) {
	old := r.target(s)
	if s.Has(operator.Kill) && r.awaitSafeToStop(old) {
		r.kill(old)
		r.removeNode(old)
		r.join(true, s)
		r.settle()
		return ""
	}
	r.join(true, s)
	if !r.leave(old) {
		r.settle()
		time.Sleep(time.Minute) // as the refusal advises: just after a fault, a healthy cluster may still use old as a relay
		if !r.leave(old) {
			r.failf(operator.Stuck, "%s cannot leave a healthy cluster, although a new server has joined", old.name)
		}
	}
	return ""
}

// readdress moves a node's disk to a machine with another address.
func (r *operatorRun) readdress(s operator.Step) (skipped string) {
	n := r.target(s)
	r.awaitSafeToStop(n) // a cluster of one or two servers accepts the outage
	r.takeDown(n, s)
	files := n.disk().Snapshot()
	r.provision(n)
	n.disk().RollBack(files)
	r.start(n)
	r.awaitReady(n)
	return ""
}

// upgrade is a rolling restart. Package jepsen/upgrade does it with released binaries.
func (r *operatorRun) upgrade(s operator.Step) (skipped string) {
	safe, start := r.awaitSafeToStop(r.contact()), time.Now()
	for _, n := range r.nodes {
		if !s.Has(operator.Hurry) {
			r.awaitSafeToStop(n)
		}
		r.takeDown(n, s)
		r.start(n)
		r.awaitReady(n)
	}
	if safe && !s.Has(operator.Hurry) {
		r.checkPause(start)
	}
	return ""
}

// wrongClock runs a node with a wrong clock for a while. The clock is corrected while
// the node is stopped, because virtual time cannot step a running clock back faithfully.
func (r *operatorRun) wrongClock(s operator.Step) (skipped string) {
	n := r.target(s)
	skew := []time.Duration{2 * time.Hour, 10 * time.Second, 60 * 24 * time.Hour, 5 * time.Minute, 26 * time.Hour}[s.Target%5]
	if s.Has(operator.Behind) {
		skew = -skew
	}
	r.awaitSafeToStop(n)
	if r.setClock(n, skew, s.Has(operator.Live) && skew > 0) {
		time.Sleep(3 * time.Second)
		if len(r.nodes) > 1 {
			r.examine()
		}
	}
	r.correctClock(n)
	return ""
}

// setClock skews a node's clock, while it runs or during a restart. It reports whether the
// node runs afterwards, because a node may refuse an implausible clock.
func (r *operatorRun) setClock(n *managedNode, skew time.Duration, live bool) bool {
	if !live {
		r.stop(n)
	}
	r.notef("set the clock of %s off by %v", n.name, skew)
	n.sys.Machine.SkewClock(skew)
	return live || r.tryStart(n, r.otherServers(n))
}

func (r *operatorRun) correctClock(n *managedNode) {
	if n.running() {
		r.stop(n)
	}
	n.sys.Machine.SkewClock(0)
	r.start(n)
	r.awaitReady(n)
}

// A savedBackup is a backup file.
type savedBackup struct {
	path      string
	complete  time.Time // the backup contains all writes acknowledged before this time
	keyspaces []string  // the strong keyspaces in the backup
}

func (r *operatorRun) takeBackup(s operator.Step) (skipped string) {
	n := r.target(s)
	r.backup = &savedBackup{filepath.Join(r.t.TempDir(), "backup"), time.Now(), slices.Clone(r.strong)}
	r.checkData(n)
	r.must(n, "backup", r.backup.path)
	return ""
}

// restore restores the latest backup, which it takes first if there is none.
func (r *operatorRun) restore(s operator.Step) (skipped string) {
	if r.backup == nil {
		r.takeBackup(s)
		r.load.burst()
		time.Sleep(2 * time.Second) // the clients obtain revisions and fencing tokens that the backup lacks
	}
	if s.Has(operator.InPlace) {
		r.load.burst()
		r.restored = r.mustRun(r.target(s), "restore", r.backup.path, "--wins", "backup", "--exact")
		r.oracle.AllowLoss(r.backup.complete, time.Now())
		return ""
	}
	r.rebuild(s)
	return ""
}

// rebuild destroys all machines, and restores the backup into a new cluster of the same size.
func (r *operatorRun) rebuild(s operator.Step) {
	servers := len(r.servers())
	agents := len(r.nodes) - servers
	r.kill(r.filter((*managedNode).running)...)
	r.load.stop() // clients stay away until the restore has finished
	r.oracle.AllowLoss(r.backup.complete, time.Now())
	for len(r.nodes) > 0 {
		r.removeNode(r.nodes[0])
	}
	r.formCluster(servers, agents)
	r.must(r.nodes[s.Target%servers], "restore", r.backup.path)
	r.strong = slices.Clone(r.backup.keyspaces)
	r.load.setKeyspaces(r.strong)
	r.load.start()
}

// loseMajority destroys a majority of the main keyspace's voters, and leaves the
// recovery to doctor's advice. Every group keeps at least one voter.
func (r *operatorRun) loseMajority(s operator.Step) (skipped string) {
	if !r.awaitSafeToStop(r.contact()) {
		return "too few voters"
	}
	groups := r.groups(operator.Unavailable)
	voters := r.votingNodes(groups[mainSpace])
	first := s.Target % len(voters)
	voters = slices.Concat(voters[first:], voters[:first])
	victims, survivors := voters[:(len(voters)+1)/2], voters[(len(voters)+1)/2:]
	var lagging *managedNode
	if s.Has(operator.Lagging) && len(survivors) > 1 {
		lagging = survivors[0] // the recovery must choose another survivor
	}
	for _, group := range groups {
		if !slices.ContainsFunc(r.votingNodes(group), func(n *managedNode) bool { return n != lagging && !slices.Contains(victims, n) }) {
			return "a group would have no survivor"
		}
	}
	if lagging != nil {
		r.stop(lagging)
		r.awaitStrongWrite(survivors[1])
	}
	time.Sleep(replicationLag)
	from := time.Now().Add(-replicationLag)
	r.kill(victims...)
	r.oracle.AllowLoss(from, time.Now())
	r.forgetReplicas(groups, victims...)
	if lagging != nil {
		r.start(lagging)
	}
	for _, n := range victims {
		if !s.Has(operator.Wiped) {
			r.removeNode(n)
		}
	}
	for _, n := range victims {
		if s.Has(operator.Wiped) {
			n.disk().Wipe()
			r.startEmpty(n, s)
		}
	}
	if s.Procedure == operator.RecoverKeyspace {
		r.recoverKeyspace(placementTable, groups[placementTable])
		r.recoverKeyspace(mainSpace, groups[mainSpace])
	}
	r.majorityLost = true
	r.settle()
	r.majorityLost = false
	return ""
}

// recoverKeyspace restarts a group from its oldest surviving voter, unless most of its voters have survived.
func (r *operatorRun) recoverKeyspace(keyspace string, before client.StrongInfo) {
	survivors := r.votingNodes(before)
	if 2*len(survivors) > len(votersOf(map[string]client.StrongInfo{keyspace: before})) {
		return
	}
	time.Sleep(maxWritePause) // the command refuses until the survivor has missed its leader
	r.must(survivors[0], "keyspace", "recover", keyspace, "--survivor", survivors[0].name, "--yes")
}

func (r *operatorRun) rotateCA(s operator.Step) (skipped string) {
	if !r.plan.Secured {
		return "open cluster"
	}
	r.settle()
	at := r.target(s)
	r.load.burst()
	if s.Has(operator.Stolen) {
		r.must(at, "ca", "rotate")
		for _, n := range r.filter(func(n *managedNode) bool { return n != at }) {
			r.stop(n)
			n.bootstrap = nil // --init excludes a join token
			r.issueJoinToken(n, at)
			r.startWithSeeds(n, []*managedNode{at})
			r.awaitReady(n)
		}
		r.accessToken = strings.TrimSpace(r.must(at, "token", "app", "-o", "raw"))
		r.settle() // doctor suggests "ca rotate --finish"
	} else {
		r.must(at, "ca", "rotate", "--renew")
		r.retry(operator.Stuck, 2*time.Minute, func(context.Context) error {
			if res := r.query(at, "ca", "rotate", "--finish"); res.code != codeOK {
				return fmt.Errorf("meshkv ca rotate --finish: %s", display.OneLine(res.stderr))
			}
			return nil
		})
	}
	r.checkAccessToken()
	return ""
}

// revoke revokes a node. It must be unable to rejoin with the join token in its
// configuration, but able to rejoin with a new one.
func (r *operatorRun) revoke(s operator.Step) (skipped string) {
	if !r.plan.Secured {
		return "open cluster"
	}
	n := r.target(s)
	if !r.awaitSafeToStop(n) {
		return "not safe to stop"
	}
	admin := r.contact(n)
	r.load.burst()
	n.setStopping(true)
	r.must(admin, "revoke", n.name)
	n.revocations++
	r.awaitExit(n)
	r.oracle.Crash(n.name, time.Now())
	if r.tryStart(n, r.otherServers(n)) {
		r.awaitExit(n)
	}
	n.bootstrap = nil
	r.issueJoinToken(n, admin)
	r.start(n)
	r.awaitReady(n)
	return ""
}

// create asks every server for the same new keyspace, and every node for its lock. If
// the servers disagree about the placement table, the lock gets two holders.
func (r *operatorRun) create(s operator.Step) (skipped string) {
	if len(r.strong) >= maxStrong {
		return "too many keyspaces"
	}
	name, ownLog := fmt.Sprint("extra-", r.named, "-", len(r.strong)), fmt.Sprint("--own-log=", s.Has(operator.OwnLog))
	r.createKeyspace(name, ownLog)
	for _, n := range r.servers() {
		r.must(n, "keyspace", "create", name, "--mode", "strong", ownLog)
	}
	var clients sync.WaitGroup
	for _, n := range r.nodes {
		clients.Go(func() { r.load.lock(context.Background(), n.name, n.conn, name, 100*time.Millisecond) })
	}
	clients.Wait()
	return ""
}

func (r *operatorRun) setVoters(s operator.Step) (skipped string) {
	at, args := r.target(s), []string{"voters", mainSpace, []string{"5", "3"}[s.Target%2]}
	disturbed := r.disturbed(time.Now())
	res := r.tryChange(at, args)
	if disturbed && res.code == codeError && strings.Contains(res.stderr, client.ErrUnknownOutcome.Error()) {
		time.Sleep(time.Until(r.faultsEnd.Add(recoveryTime)))
		res = r.tryChange(at, args)
	}
	if !r.judgeChange(args, res) {
		return "refused"
	}
	return ""
}

package doctor

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace"
)

const (
	// minOpenFiles is the lowest acceptable limit on open files. The connection limits
	// derive from it.
	minOpenFiles = 2048
	// maxStorageLag is the longest acceptable time for a write to reach the disk.
	maxStorageLag = 5 * time.Second
	// maxSyncLatency is the longest acceptable duration of an fsync.
	maxSyncLatency = 100 * time.Millisecond
	// maxNodesForPingEvidence is the largest cluster in which nodes ping each other
	// often enough that a missing ping indicates blocked UDP traffic.
	maxNodesForPingEvidence = 30
)

// Diagnose applies all rules to a survey and returns the problems that they find. It performs no I/O.
func Diagnose(e *Survey) (all []problem.Problem) {
	e.explained, e.refused = make(map[warning]bool), make(map[string]bool)
	for _, n := range e.responding() {
		n.warnings = n.NodeStatus.Problems()
		for _, p := range n.warnings {
			if p.Code == problem.Member && slices.Contains(e.vanished, p.Subject) {
				e.explain(n, p.Code, p.Subject)
			}
		}
	}
	for i := range e.Nodes {
		e.Nodes[i].gone = e.isGone(&e.Nodes[i])
	}
	for _, rule := range []func(*Survey) []problem.Problem{
		(*Survey).checkMinority, (*Survey).checkCoverage, (*Survey).checkTimeout,
		(*Survey).checkClocks, (*Survey).checkRefusals, // before the rules that would blame the network
		(*Survey).checkFailedMembers, (*Survey).checkVoters, (*Survey).checkAddresses, (*Survey).checkLinks,
		(*Survey).checkDisks, (*Survey).checkStalledReplicas, (*Survey).checkLimits, (*Survey).checkNeighbors, (*Survey).checkVersions, (*Survey).remainingWarnings,
	} {
		all = append(all, rule(e)...)
	}
	all = append(all, e.checkReadiness(all)...)
	problem.AddCaution(all, e.otherSide() != "")
	e.inheritFixes(all)
	return all
}

// seenBy adds nodes to the witnesses of p.
func seenBy(p problem.Problem, nodes ...string) problem.Problem {
	p.SeenBy = slices.Compact(slices.Sorted(slices.Values(slices.Concat(p.SeenBy, nodes))))
	return p
}

// reported adds n to the witnesses of p if it has a warning with the given code and subject. The
// age of p becomes at least that of the warning.
func (n *Node) reported(p problem.Problem, code problem.Code, subject string) problem.Problem {
	if w, ok := n.warning(code, subject); ok {
		p.AgeSeconds = max(p.AgeSeconds, w.AgeSeconds)
		return seenBy(p, n.Name)
	}
	return p
}

func newProblem(code problem.Code, nodes []string, cause, fix string) problem.Problem {
	return problem.Problem{Code: code, Nodes: nodes, Cause: cause, Fix: fix}
}

// A warning identifies a problem that one node reports.
type warning struct {
	node    string
	code    problem.Code
	subject string
}

// explain records that a rule has found the root cause of a warning, so that the warning is not reported too.
func (e *Survey) explain(n *Node, code problem.Code, subject string) {
	e.explained[warning{n.Name, code, subject}] = true
}

// responding returns the nodes that responded to the queries.
func (e *Survey) responding() (all []*Node) {
	for i := range e.Nodes {
		if e.Nodes[i].Err == nil {
			all = append(all, &e.Nodes[i])
		}
	}
	return all
}

// warning returns the node's warning with the given code and subject, if it has one.
func (n *Node) warning(code problem.Code, subject string) (problem.Problem, bool) {
	if i := slices.IndexFunc(n.warnings, func(p problem.Problem) bool { return p.Code == code && p.Subject == subject }); i >= 0 {
		return n.warnings[i], true
	}
	return problem.Problem{}, false
}

func (n *Node) hasWarning(code problem.Code, subject string) bool {
	_, ok := n.warning(code, subject)
	return ok
}

// misses reports whether n lists the other node as down, or warns that it cannot reach it.
func (n *Node) misses(other *Node) bool {
	return n.hasWarning(problem.Member, other.Name) || isDown(n.members[other.Name].Status)
}

// checkAddresses reports nodes that others cannot reach at their advertised address.
func (e *Survey) checkAddresses() (all []problem.Problem) {
	responding := e.responding()
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if n.gone || e.refused[n.Name] {
			continue
		}
		p := problem.Problem{Code: problem.Address, Nodes: []string{n.Name}}
		for _, o := range responding {
			// Node o reports that it cannot dial n, yet it has measured a round-trip
			// time to n. So a connection exists, and n must have opened it.
			if o.hasWarning(problem.Member, n.Name) && o.members[n.Name].RTT > 0 {
				p = o.reported(p, problem.Member, n.Name)
			}
		}
		own, notReached := n.warning(problem.NotReached, "")
		if len(p.SeenBy) == 0 && !notReached {
			continue
		}
		p = seenBy(p, own.SeenBy...)
		cannotDial := cmp.Or(formatNames(p.SeenBy), "some nodes") // older versions name them only in their text
		for _, o := range e.responding() {
			e.explain(o, problem.Member, n.Name)
			e.explain(o, problem.NoUDP, "")
			e.explain(n, problem.Member, o.Name)
		}
		e.explain(n, problem.NotReached, "")
		p.Cause = fmt.Sprintf("%s advertises %s, but %s cannot reach it there", n.Name, n.Addr, cannotDial)
		p.Fix = fmt.Sprintf("start %s with --advertise HOST:PORT set to a reachable address, or without that setting. If the address is correct, open TCP and UDP port %s from %s to it", n.Name, portOf(n.Addr), cannotDial)
		all = append(all, n.reported(p, problem.NotReached, ""))
	}
	return all
}

// A tristate is a boolean that may also be unknown.
type tristate int

const (
	unknown tristate = iota
	no
	yes
)

// receivesUDP reports whether the node n receives UDP packets from the other node.
func (e *Survey) receivesUDP(n, from *Node) tristate {
	if n.Err != nil || n.NodeStatus.Diagnosis == nil {
		return unknown
	}
	// Each node pings one peer every 0.6 s, in turn, so it pings a given peer once
	// every 0.6 s * cluster size. Allow for two missed pings.
	timeout := 3*time.Second + time.Duration(len(e.Nodes))*1200*time.Millisecond
	silence, heard := n.NodeStatus.Diagnosis.Heard[from.Name]
	switch {
	case heard && silence < timeout:
		return yes
	case len(e.Nodes) > maxNodesForPingEvidence:
		return unknown
	}
	return no
}

// checkLinks reports pairs of nodes between which traffic is blocked, and in which
// direction.
func (e *Survey) checkLinks() (all []problem.Problem) {
	for i := range e.Nodes {
		for j := i + 1; j < len(e.Nodes); j++ {
			a, b := &e.Nodes[i], &e.Nodes[j]
			disconnected := a.misses(b) || b.misses(a)
			if !disconnected || a.gone || b.gone || e.refused[a.Name] || e.refused[b.Name] || e.explained[warning{a.Name, problem.Member, b.Name}] || e.explained[warning{b.Name, problem.Member, a.Name}] {
				continue
			}
			e.explain(a, problem.Member, b.Name)
			e.explain(b, problem.Member, a.Name)
			p := blockedLink(a, b, e.receivesUDP(b, a), e.receivesUDP(a, b), e.reachesBoth(a, b))
			for _, ends := range [][2]*Node{{a, b}, {b, a}} {
				if n, other := ends[0], ends[1]; n.misses(other) {
					p = n.reported(seenBy(p, n.Name), problem.Member, other.Name)
				}
			}
			all = append(all, p)
		}
	}
	return all
}

// reachesBoth returns a clause that names a third node with a link to both a and b, or "".
func (e *Survey) reachesBoth(a, b *Node) string {
	for i := range e.Nodes {
		o := &e.Nodes[i]
		linked := func(n *Node) bool { return o != n && o.members[n.Name].RTT > 0 && !o.misses(n) }
		if linked(a) && linked(b) {
			return ", though " + o.Name + " reaches both"
		}
	}
	return ""
}

// blockedLink describes why nodes a and b have no link. aToB and bToA state
// whether UDP packets arrive in each direction, and contrast is the result of reachesBoth.
func blockedLink(a, b *Node, aToB, bToA tristate, contrast string) problem.Problem {
	if aToB == yes && bToA != yes { // swap the nodes, so that the blocked direction is from a to b
		a, b, aToB, bToA = b, a, bToA, aToB
	}
	from, to, port := hostOf(a.Addr), hostOf(b.Addr), portOf(b.Addr)
	f := newProblem(problem.Firewall, []string{a.Name, b.Name}, "", fmt.Sprintf(
		"allow TCP and UDP port %s from %s to %s: check the outbound rules of %s, the inbound rules of %s ('nft list ruleset'), and firewalls between them", port, from, to, a.Name, b.Name))
	switch {
	case aToB == yes && bToA == yes:
		f.Cause = fmt.Sprintf("UDP passes between %s and %s, but TCP does not", a.Name, b.Name)
		f.Fix = fmt.Sprintf("open TCP port %s between %s and %s, in both directions", port, from, to)
	case aToB == no && bToA == no:
		f.Cause = fmt.Sprintf("no traffic passes between %s and %s%s", a.Name, b.Name, contrast)
		f.Fix = fmt.Sprintf("open TCP and UDP port %s between %s and %s, in both directions: check the firewalls and routes of both, and the network between them", port, from, to)
	case bToA == yes:
		f.Cause = fmt.Sprintf("traffic from %s does not reach %s, though traffic from %s reaches %s", a.Name, b.Name, b.Name, a.Name)
		if aToB == unknown {
			f.Cause = "it seems that " + f.Cause
		}
	// The direction is unknown. A node stops pinging a peer that it considers dead, so
	// missing pings do not prove that a direction is blocked.
	default:
		f.Cause = fmt.Sprintf("%s and %s have no link%s", a.Name, b.Name, contrast)
		f.Fix = fmt.Sprintf("open TCP and UDP port %s between %s and %s, in both directions", port, from, to)
	}
	return f
}

// checkDisks reports disks that are full, slow or read-only.
func (e *Survey) checkDisks() (all []problem.Problem) {
	for _, n := range e.responding() {
		s, d := &n.NodeStatus.Storage, n.NodeStatus.Diagnosis
		switch {
		case n.hasWarning(problem.DiskFull, ""):
			e.explain(n, problem.DiskFull, "")
			all = append(all, n.reported(newProblem(problem.DiskFull, []string{n.Name}, fmt.Sprintf("the disk of %s has %s of %s left, so puts are rejected", n.Name, display.Size(d.DiskFree), display.Size(d.DiskSize)),
				fmt.Sprintf("free space on the disk of %s on %s, or make the disk larger", s.Path, n.Name)), problem.DiskFull, ""))
		case n.stalled():
			all = append(all, seenBy(newProblem(problem.DiskSlow, []string{n.Name}, fmt.Sprintf("the disk of %s is too slow: a change has waited %v to be written", n.Name, s.Lag.Round(time.Second)),
				fmt.Sprintf("check which other processes write to the disk of %s ('iostat -x 1'), or use a faster one", s.Path)), n.Name))
		}
	}
	m := e.machine
	if m == nil || m.dir == "" {
		return all
	}
	who, nodes := "this machine", []string{}
	if m.node != "" {
		who, nodes = m.node, []string{m.node}
	}
	switch {
	case m.err != nil:
		all = append(all, newProblem(problem.DiskUnwritable, nodes, fmt.Sprintf("cannot write to %s on %s: %s", m.dir, who, display.OneLine(m.err.Error())),
			"if the file system is read-only, check 'dmesg' for the reason and remount it; otherwise make the agent's user the owner of the directory"))
	case m.syncLatency > maxSyncLatency:
		all = append(all, newProblem(problem.DiskSlow, nodes, fmt.Sprintf("the disk of %s on %s takes %v to sync a write", m.dir, who, m.syncLatency.Round(time.Millisecond)),
			"check which other processes write to that disk ('iostat -x 1'), or use a faster disk"))
	}
	return all
}

// stalled reports whether the node's disk has stopped storing writes.
func (n *Node) stalled() bool { return n.NodeStatus.Storage.Lag > maxStorageLag }

// checkStalledReplicas reports the replicas that differ from their peers only because a disk
// stores no writes. The nodes report them as diverged, but they need no repair: they catch up
// once the disk works.
func (e *Survey) checkStalledReplicas() (all []problem.Problem) {
	responding := e.responding()
	behind := make(map[string]*problem.Problem) // by stalled node
	keyspaces := make(map[string][]string)
	for _, n := range responding {
		if n.stalled() {
			behind[n.Name] = &problem.Problem{Code: problem.ReplicaBehind, Nodes: []string{n.Name}, Fix: "repair the disk of " + n.Name}
		}
	}
	for _, n := range responding {
		for i := range n.NodeStatus.Keyspaces {
			k, explained := &n.NodeStatus.Keyspaces[i], 0
			for _, d := range k.Divergences {
				if p := cmp.Or(behind[n.Name], behind[d.Peer]); p != nil {
					*p = n.reported(seenBy(*p, n.Name), problem.Diverged, k.Name)
					keyspaces[p.Nodes[0]] = append(keyspaces[p.Nodes[0]], strings.TrimSuffix(k.Name, keyspace.MirrorSuffix))
					explained++
				}
			}
			if explained > 0 && explained == len(k.Divergences) {
				e.explain(n, problem.Diverged, k.Name)
			}
		}
	}
	for _, n := range responding {
		if names := keyspaces[n.Name]; len(names) > 0 {
			slices.Sort(names)
			p := behind[n.Name]
			p.Cause = fmt.Sprintf("%s is out of sync with its peers until its disk stores writes again, and may serve stale values of %s", n.Name, formatNames(slices.Compact(names)))
			all = append(all, *p)
		}
	}
	return all
}

// checkLimits reports shortages of file descriptors and memory.
func (e *Survey) checkLimits() (all []problem.Problem) {
	for _, n := range e.responding() {
		if d := n.NodeStatus.Diagnosis; d != nil && (d.MaxFiles > 0 && d.MaxFiles < minOpenFiles || n.hasWarning(problem.Files, "")) {
			e.explain(n, problem.Files, "")
			all = append(all, seenBy(newProblem(problem.Files, []string{n.Name}, fmt.Sprintf("%s is limited to %d open files, and has %d open", n.Name, d.MaxFiles, d.OpenFiles),
				fmt.Sprintf("raise the limit on %s (LimitNOFILE=65536 in its unit, or 'ulimit -n 65536') and restart the agent", n.Name)), n.Name))
		}
	}
	if m := e.machine; m != nil && m.memory > 0 && m.available < m.memory/20 {
		all = append(all, newProblem(problem.Memory, nil, fmt.Sprintf("this machine has %s of %s memory left, and the system may kill the agent", display.Size(m.available), display.Size(m.memory)),
			"stop other processes that use the memory, or limit the agent with --max-memory"))
	}
	return all
}

// checkNeighbors reports a neighbor (ARP) table that the members on this machine's subnets
// nearly fill. The kernel drops packets to addresses that do not fit.
func (e *Survey) checkNeighbors() (all []problem.Problem) {
	if e.machine == nil {
		return nil
	}
	for _, table := range e.machine.neighbors {
		onLink := make(map[netip.Addr]bool)
		for i := range e.Nodes {
			ip, err := netip.ParseAddr(hostOf(e.Nodes[i].Addr))
			if err == nil && slices.ContainsFunc(table.subnets, func(p netip.Prefix) bool { return p.Contains(ip) }) {
				onLink[ip] = true
			}
		}
		if n := len(onLink); n*5 >= table.limit*4 {
			all = append(all, newProblem(problem.Neighbors, nil,
				fmt.Sprintf("%d members share a subnet with this machine, whose neighbor table holds only %d addresses", n, table.limit),
				fmt.Sprintf("on every machine of the subnet: sysctl -w net.%[1]s.neigh.default.gc_thresh2=%[2]d net.%[1]s.neigh.default.gc_thresh3=%[3]d", table.family, 2*n, 4*n)))
		}
	}
	return all
}

// checkVersions reports nodes that run different versions of meshkv.
func (e *Survey) checkVersions() []problem.Problem {
	by := make(map[string][]string)
	for _, n := range e.responding() {
		by[n.NodeStatus.Version] = append(by[n.NodeStatus.Version], n.Name)
	}
	if len(by) < 2 {
		return nil
	}
	versions, nodes := describeValues(by)
	return []problem.Problem{newProblem(problem.Version, nodes, "the nodes run different versions: "+versions, "finish the upgrade: replace the binary on the nodes with the older version, one at a time")}
}

// defaultFix is the fix for a warning that has none.
const defaultFix = "see docs/reference/warnings.md in the manual"

// perNode lists the codes of warnings that concern only the reporting node. If several
// nodes report one, these are separate problems.
var perNode = []problem.Code{problem.Memory, problem.Connections, problem.Certificate, problem.NameConflict, problem.RaftStalled, problem.ReplicaDamaged, problem.WritesLost, problem.StoreDamaged, problem.ServiceDamaged, problem.ConsulBridge}

// remainingWarnings returns the node warnings that no rule has explained. A warning that
// several nodes share becomes one problem.
func (e *Survey) remainingWarnings() (all []problem.Problem) {
	at := make(map[problem.Key]int) // index in all
	quorumAt := e.quorumElsewhere()
	for _, n := range e.responding() {
		for _, p := range n.warnings {
			if e.explained[warning{n.Name, p.Code, p.Subject}] {
				continue
			}
			if i, had := at[problem.KeyOf(p)]; had && !slices.Contains(perNode, p.Code) {
				if !slices.Contains(all[i].Nodes, n.Name) {
					all[i].Nodes = append(all[i].Nodes, n.Name)
					all[i] = n.reported(all[i], p.Code, p.Subject)
				}
				continue
			}
			at[problem.KeyOf(p)] = len(all)
			p.Fix = cmp.Or(p.Fix, defaultFix)
			if p.Code == problem.Majority && quorumAt != "" && quorumAt != n.Name {
				p.Fix = quorumAt + " reaches a quorum, so do not recover anything: repair the network between this node and the servers"
			}
			all = append(all, problem.ReportedBy(n.Name, p))
		}
	}
	return all
}

// formatNames joins names with commas, and abbreviates a long list.
func formatNames(names []string) string {
	const most = 5
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	return host
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return cmp.Or(port, remote.MeshPort)
}

package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// ClockTolerance is the largest acceptable difference between two nodes' clocks.
	ClockTolerance = time.Second
	// minOpenFiles is the lowest acceptable limit on open files. Clients alone may open
	// 4,096 connections.
	minOpenFiles = 2048
	// maxStorageLag is the longest acceptable time for a write to reach the disk.
	maxStorageLag = 5 * time.Second
	// maxSyncLatency is the longest acceptable duration of an fsync.
	maxSyncLatency = 100 * time.Millisecond
	// maxNodesForPingEvidence is the largest cluster in which nodes ping each other
	// often enough that a missing ping indicates blocked UDP traffic.
	maxNodesForPingEvidence = 30
)

// A Finding is a problem and the suggested action to fix it.
type Finding struct {
	Kind    string   `json:"kind"`
	Nodes   []string `json:"nodes"`
	Problem string   `json:"problem"`
	Action  string   `json:"remedy"`
}

// Diagnose applies all rules to a survey and returns the findings. It performs no I/O.
func Diagnose(e *Survey) (all []Finding) {
	e.explained = make(map[[2]string]bool)
	for _, rule := range []func(*Survey) []Finding{
		(*Survey).checkCoverage, (*Survey).checkFailedMembers, (*Survey).checkVoters, (*Survey).checkAddresses, (*Survey).checkLinks, (*Survey).checkClocks,
		(*Survey).checkDisks, (*Survey).checkLimits, (*Survey).checkVersions, (*Survey).remainingWarnings,
	} {
		all = append(all, rule(e)...)
	}
	return all
}

func (e *Survey) explain(node, cause string) { e.explained[[2]string{node, cause}] = true }

// responding returns the nodes that responded to the queries.
func (e *Survey) responding() (all []*Node) {
	for i := range e.Nodes {
		if e.Nodes[i].Err == nil {
			all = append(all, &e.Nodes[i])
		}
	}
	return all
}

// hasWarning reports whether the node has a warning with the given cause.
func (n *Node) hasWarning(cause string) bool {
	return n.Err == nil && n.NodeStatus.Diagnosis != nil && slices.Contains(n.NodeStatus.Diagnosis.Causes, cause)
}

func isDown(s client.MemberStatus) bool { return s == client.MemberSuspect || s == client.MemberFailed }

// isGone reports whether n is unreachable, and every responding node considers it
// suspect or failed.
func (e *Survey) isGone(n *Node) bool {
	return n.Err != nil && isDown(n.Status) && !slices.ContainsFunc(e.responding(), func(o *Node) bool { return !isDown(o.members[n.Name].Status) })
}

// checkFailedMembers reports nodes that are down or that no other node can reach.
func (e *Survey) checkFailedMembers() (all []Finding) {
	for i := range e.Nodes {
		n := &e.Nodes[i]
		if !e.isGone(n) {
			continue
		}
		for _, o := range e.responding() {
			e.explain(o.Name, "member "+n.Name)
		}
		all = append(all, Finding{"gone", []string{n.Name}, fmt.Sprintf("%s at %s does not answer any other node", n.Name, n.Addr),
			fmt.Sprintf("start its agent ('systemctl start meshkv' on %s) or repair the network to it. If it is gone permanently: meshkv force-leave %s", n.Name, n.Name)})
	}
	return summarizeGone(all)
}

// checkAddresses reports nodes that others cannot reach at their advertised address.
func (e *Survey) checkAddresses() (all []Finding) {
	for i := range e.Nodes {
		n, cause := &e.Nodes[i], "member "+e.Nodes[i].Name
		if e.isGone(n) {
			continue
		}
		var cannotDial []string
		for _, o := range e.responding() {
			// Node o reports that it cannot dial n, yet it has measured a round-trip
			// time to n. So a connection exists, and n must have opened it.
			if o.hasWarning(cause) && o.members[n.Name].RTT > 0 {
				cannotDial = append(cannotDial, o.Name)
			}
		}
		if len(cannotDial) == 0 && !n.hasWarning("not reached") {
			continue
		}
		for _, o := range e.responding() {
			e.explain(o.Name, cause)
			e.explain(o.Name, "no UDP")
			e.explain(n.Name, "member "+o.Name)
		}
		e.explain(n.Name, "not reached")
		all = append(all, Finding{"address", []string{n.Name}, fmt.Sprintf("%s advertises %s, but other nodes cannot reach it there", n.Name, n.Addr),
			fmt.Sprintf("start %s with --advertise HOST:PORT set to a reachable address, or without that setting. If the address is correct, open TCP and UDP port %s on it", n.Name, portOf(n.Addr))})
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
func (e *Survey) checkLinks() (all []Finding) {
	for i := range e.Nodes {
		for j := i + 1; j < len(e.Nodes); j++ {
			a, b := &e.Nodes[i], &e.Nodes[j]
			ab, ba := "member "+b.Name, "member "+a.Name
			disconnected := a.hasWarning(ab) || b.hasWarning(ba) || a.Err == nil && isDown(a.members[b.Name].Status) || b.Err == nil && isDown(b.members[a.Name].Status)
			if !disconnected || e.isGone(a) || e.isGone(b) || e.explained[[2]string{a.Name, ab}] || e.explained[[2]string{b.Name, ba}] {
				continue
			}
			e.explain(a.Name, ab)
			e.explain(b.Name, ba)
			all = append(all, blockedLinkFinding(a, b, e.receivesUDP(b, a), e.receivesUDP(a, b)))
		}
	}
	return all
}

// blockedLinkFinding describes why nodes a and b have no link. aToB and bToA state
// whether UDP packets arrive in each direction.
func blockedLinkFinding(a, b *Node, aToB, bToA tristate) Finding {
	if aToB == yes && bToA != yes { // swap the nodes, so that the blocked direction is from a to b
		a, b, aToB, bToA = b, a, bToA, aToB
	}
	from, to, port := hostOf(a.Addr), hostOf(b.Addr), portOf(b.Addr)
	f := Finding{"firewall", []string{a.Name, b.Name}, "", fmt.Sprintf(
		"allow TCP and UDP port %s from %s to %s: check the outbound rules of %s, the inbound rules of %s ('nft list ruleset'), and firewalls between them", port, from, to, a.Name, b.Name)}
	switch {
	case aToB == yes && bToA == yes:
		f.Problem = fmt.Sprintf("UDP passes between %s and %s, but TCP does not", a.Name, b.Name)
		f.Action = fmt.Sprintf("open TCP port %s between %s and %s, in both directions", port, from, to)
	case aToB == no && bToA == no:
		f.Problem = fmt.Sprintf("no traffic passes between %s and %s, though other nodes reach both", a.Name, b.Name)
		f.Action = fmt.Sprintf("open TCP and UDP port %s between %s and %s, in both directions: check the firewalls and routes of both, and the network between them", port, from, to)
	case bToA == yes:
		f.Problem = fmt.Sprintf("traffic from %s does not reach %s, though traffic from %s reaches %s", a.Name, b.Name, b.Name, a.Name)
	// The direction is unknown. A node stops pinging a peer that it considers dead, so
	// missing pings do not prove that a direction is blocked.
	default:
		f.Problem = fmt.Sprintf("%s and %s have no link, though other nodes reach both", a.Name, b.Name)
		f.Action = fmt.Sprintf("open TCP and UDP port %s between %s and %s, in both directions", port, from, to)
	}
	return f
}

// checkClocks reports nodes whose clock differs from the median.
func (e *Survey) checkClocks() (all []Finding) {
	var nodes []*Node
	for _, n := range e.responding() {
		if n.NodeStatus.Diagnosis != nil {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) < 2 {
		return nil
	}
	slices.SortStableFunc(nodes, func(a, b *Node) int { return cmp.Compare(a.clockOffset, b.clockOffset) })
	median := nodes[len(nodes)/2] // assume that the median clock is right; this fails with only two nodes
	var wrong []*Node
	for _, n := range nodes {
		if (n.clockOffset - median.clockOffset).Abs() > ClockTolerance+n.clockError+median.clockError {
			wrong = append(wrong, n)
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	for _, n := range nodes {
		e.explain(n.Name, "clock")
	}
	const action = "enable time synchronization, for example with 'timedatectl set-ntp true' or 'chronyc makestep'"
	if len(nodes) == 2 {
		names := []string{nodes[0].Name, nodes[1].Name}
		slices.Sort(names)
		return []Finding{{"clock", names, fmt.Sprintf("the clocks of %s and %s differ by %s", names[0], names[1], formatSkew(nodes[1].clockOffset-nodes[0].clockOffset)), "on the node whose clock is wrong, " + action}}
	}
	for _, n := range wrong {
		direction := "ahead of"
		if n.clockOffset < median.clockOffset {
			direction = "behind"
		}
		all = append(all, Finding{"clock", []string{n.Name}, fmt.Sprintf("the clock of %s is %s %s most others", n.Name, formatSkew(n.clockOffset-median.clockOffset), direction), "on " + n.Name + " " + action})
	}
	return all
}

// formatSkew formats a clock difference, rounded to the precision of the measurement.
func formatSkew(d time.Duration) string { return d.Abs().Round(100 * time.Millisecond).String() }

// checkDisks reports disks that are full, slow or read-only.
func (e *Survey) checkDisks() (all []Finding) {
	for _, n := range e.responding() {
		s, d := &n.NodeStatus.Storage, n.NodeStatus.Diagnosis
		switch {
		case n.hasWarning("disk"):
			e.explain(n.Name, "disk")
			all = append(all, Finding{"disk_full", []string{n.Name}, fmt.Sprintf("the disk of %s has %s of %s left, so puts are rejected", n.Name, display.Size(d.DiskFree), display.Size(d.DiskSize)),
				fmt.Sprintf("free space on the disk of %s on %s, or make the disk larger", s.Path, n.Name)})
		case s.Lag > maxStorageLag:
			all = append(all, Finding{"disk_slow", []string{n.Name}, fmt.Sprintf("the disk of %s is too slow: a change has waited %v to be written", n.Name, s.Lag.Round(time.Second)),
				fmt.Sprintf("check which other processes write to the disk of %s ('iostat -x 1'), or use a faster one", s.Path)})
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
		all = append(all, Finding{"disk_unwritable", nodes, fmt.Sprintf("cannot write to %s on %s: %s", m.dir, who, display.OneLine(m.err.Error())),
			"if the file system is read-only, check 'dmesg' for the reason and remount it; otherwise make the agent's user the owner of the directory"})
	case m.syncLatency > maxSyncLatency:
		all = append(all, Finding{"disk_slow", nodes, fmt.Sprintf("the disk of %s on %s takes %v to sync a write", m.dir, who, m.syncLatency.Round(time.Millisecond)),
			"check which other processes write to that disk ('iostat -x 1'), or use a faster disk"})
	}
	return all
}

// checkLimits reports shortages of file descriptors and memory.
func (e *Survey) checkLimits() (all []Finding) {
	for _, n := range e.responding() {
		if d := n.NodeStatus.Diagnosis; d != nil && (d.MaxFiles > 0 && d.MaxFiles < minOpenFiles || n.hasWarning("descriptors")) {
			e.explain(n.Name, "descriptors")
			all = append(all, Finding{"files", []string{n.Name}, fmt.Sprintf("%s is limited to %d open files, and has %d open", n.Name, d.MaxFiles, d.OpenFiles),
				fmt.Sprintf("raise the limit on %s (LimitNOFILE=65536 in its unit, or 'ulimit -n 65536') and restart the agent", n.Name)})
		}
	}
	if m := e.machine; m != nil && m.memory > 0 && m.available < m.memory/20 {
		all = append(all, Finding{"memory", []string{}, fmt.Sprintf("this machine has %s of %s memory left, and the system may kill the agent", display.Size(m.available), display.Size(m.memory)),
			"stop other processes that use the memory, or limit the agent with --max-memory"})
	}
	return all
}

// checkVersions reports nodes that run different versions of meshkv.
func (e *Survey) checkVersions() []Finding {
	by := make(map[string][]string)
	for _, n := range e.responding() {
		by[n.NodeStatus.Version] = append(by[n.NodeStatus.Version], n.Name)
	}
	if len(by) < 2 {
		return nil
	}
	var parts, nodes []string
	for _, version := range slices.Sorted(maps.Keys(by)) {
		parts, nodes = append(parts, fmt.Sprintf("%s (%s)", version, formatNames(by[version]))), append(nodes, by[version]...)
	}
	slices.Sort(nodes)
	return []Finding{{"version", nodes, "the nodes run different versions: " + strings.Join(parts, ", "), "finish the upgrade: replace the binary on the nodes with the older version, one at a time"}}
}

// defaultActions holds the suggested actions for warnings that include none, keyed by
// the first word of the warning's cause.
var defaultActions = map[string]string{
	"clock":    "enable time synchronization, for example with 'timedatectl set-ntp true'",
	"memory":   "delete keys, or give the node more memory and a larger --max-memory",
	"keyspace": "see the warnings in docs/troubleshooting.md",
}

// remainingWarnings turns the node warnings that no other finding covers into findings.
// A warning that several nodes share becomes one finding.
func (e *Survey) remainingWarnings() (all []Finding) {
	at := make(map[string]int) // cause -> index in all
	for _, n := range e.responding() {
		for i, text := range n.NodeStatus.Warnings {
			cause := text
			if d := n.NodeStatus.Diagnosis; d != nil && i < len(d.Causes) {
				cause = d.Causes[i]
			}
			if e.explained[[2]string{n.Name, cause}] {
				continue
			}
			kind, _, _ := strings.Cut(cause, " ")
			if k, had := at[cause]; had && kind != "disk" && kind != "memory" && kind != "certificate" && kind != "name" { // warnings of these kinds concern one node only, so each gets its own finding
				if !slices.Contains(all[k].Nodes, n.Name) {
					all[k].Nodes = append(all[k].Nodes, n.Name)
				}
				continue
			}
			at[cause] = len(all)
			problem, action := splitWarning(strings.ReplaceAll(text, "this node", n.Name))
			if action == "" {
				action = cmp.Or(defaultActions[kind], "see the warnings in docs/troubleshooting.md")
			}
			if cause == text {
				kind = "warning"
			}
			all = append(all, Finding{kind, []string{n.Name}, problem, action})
		}
	}
	return all
}

// splitWarning splits the text of a warning into the problem and the suggested action,
// which may be empty.
func splitWarning(text string) (problem, advice string) {
	for _, end := range []string{". ", ": ", "; "} {
		if i := strings.LastIndex(text, end); i > 0 && !strings.HasPrefix(text[:i], "keyspace ") {
			if end == ". " {
				i = strings.Index(text, end)
			}
			return text[:i], text[i+len(end):]
		}
	}
	if i := strings.LastIndex(text, "; "); i > 0 {
		return text[:i], text[i+2:]
	}
	return text, ""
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

// Package doctor diagnoses a cluster, and implements "meshkv doctor" and "meshkv
// debug".
//
// Collection and diagnosis are separate. [Collect] and [Examine] query all members
// concurrently and return a [Survey]. [Diagnose] applies rules to a survey, without
// I/O, and returns the problems, each with its cause and a suggested fix. The rules
// compare the views of different nodes to find one root cause, such as a firewall
// that blocks one direction, for warnings that several nodes report. A [Report] shows each
// cause once, with its symptoms under it, and adds the [Notes] about a setup that works. [WriteBundle]
// saves the findings together with each node's logs, metrics and profiles.
//
// A Survey is not safe for concurrent use.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

// queryTimeout limits how long one node may take to respond.
const queryTimeout = 3 * time.Second

// maxViews limits the member lists that a survey fetches, because the total size of all lists
// grows with the square of the cluster.
const maxViews = 64

var (
	errFailedMember = errors.New("not queried, because this member has failed and only a few failed members are tried")
	errOutOfTime    = errors.New("not queried before --timeout expired")
)

// subjects lists the areas that doctor checks. Scripts match on these values in its JSON
// output, so they must not change.
var subjects = []string{"who reaches whom", "addresses", "clocks", "disks", "open files", "memory", "certificates", "names", "versions", "majorities of strong keyspaces", "voters", "zones", "settings", "pushes"}

// DescribeSubjects lists the areas that doctor checks, for the CLI's help and text output.
func DescribeSubjects() string {
	return strings.NewReplacer("who reaches whom", "connectivity", "majorities of strong keyspaces", "quorums").Replace(strings.Join(subjects, ", "))
}

// A Survey is the state collected from the members of a cluster and, optionally, from
// this machine. It is the input of [Diagnose].
type Survey struct {
	Nodes     []Node   // members that have not left, sorted by name
	vanished  []string // disposable members that did not respond, and are not in Nodes
	firstNode string   // name of the node that provided the member list; empty if no node responded
	machine   *machine // nil if this machine was not examined
	// Cluster is the status of the first node, which includes the health of the Raft
	// groups.
	Cluster client.Status

	// SkippedViews counts the nodes whose view of the members was worth examining, but was
	// not fetched because the survey already had enough views.
	SkippedViews int

	servers   int  // members that are servers, including those that have left
	dnsDenied bool // agents serve DNS, which may read no service

	explained map[warning]bool // the node warnings whose root cause a rule has found
	refused   map[string]bool  // the nodes whose clock is so wrong that they cannot connect to others
}

// A Node is a cluster member and its responses to doctor's queries.
type Node struct {
	client.Member                          // as reported by the node that provided the member list, or by a peer if that list lacks the member
	Err           error                    // why the node could not be queried; if set, the fields below are empty
	NodeStatus    client.Status            // the node's own status
	warnings      []client.Problem         // NodeStatus.Problems(), which Diagnose computes once
	members       map[string]client.Member // the node's view of the other members, by name; nil if it was not fetched
	settings      map[string]any           // the agent's settings; nil if they are unknown
	gone          bool                     // the result of isGone, which Diagnose computes once
	clockOffset   time.Duration            // how far the node's clock is ahead of this machine's
	clockError    time.Duration            // error bound of clockOffset: half the round-trip time
}

// Options say which cluster and which data directory to examine.
type Options struct {
	// Dialer connects to the cluster. Its Timeout limits the whole examination.
	Dialer *remote.Dialer
	// DataDir is the data directory to test if no node on this machine responds.
	DataDir string
	// DefaultDataDir is tested if DataDir is empty and no node responds at all.
	DefaultDataDir string
}

// Examine is like [Collect], but also measures this machine's memory and disk. If the
// cluster is unreachable, Examine returns the connection error along with a survey of
// this machine alone. The survey is nil only if ctx was canceled or the timeout expired
// before any node had responded.
func Examine(ctx context.Context, o Options) (*Survey, error) {
	ctx, cancel := o.Dialer.WithTimeout(ctx)
	defer cancel()
	e, err := Collect(ctx, o.Dialer)
	if cause := context.Cause(ctx); cause != nil && len(e.Nodes) == 0 {
		return nil, cause
	}
	e.machine = examineMachine(e, e.localNode(o.Dialer.Addr), o.DataDir, o.DefaultDataDir)
	return e, err
}

// Collect queries the node at d's address for the member list, and then every member
// for its status, including members that only other nodes know. It also fetches the member
// lists of up to maxViews nodes: in a larger cluster, of those that disagree with the first node.
//
// It returns an error if that first node is unreachable or denies access. The survey is never nil.
func Collect(ctx context.Context, d *remote.Dialer) (*Survey, error) {
	return collect(ctx, d, func(client.Member) bool { return true }, true)
}

// CollectStatus is like [Collect], but queries only the members that match, and only for their
// status. The result is not suitable for [Diagnose].
func CollectStatus(ctx context.Context, d *remote.Dialer, match func(client.Member) bool) (*Survey, error) {
	return collect(ctx, d, match, false)
}

func collect(ctx context.Context, d *remote.Dialer, match func(client.Member) bool, forDiagnosis bool) (*Survey, error) {
	e := &Survey{}
	c, err := d.Connect(ctx)
	if err != nil {
		return e, err
	}
	defer c.Close()
	st, err := c.Status(ctx)
	if err != nil {
		return e, fmt.Errorf("status: %w", err)
	}
	e.firstNode, e.Cluster = st.Name, st
	members, err := c.Members(ctx)
	if err != nil {
		return e, fmt.Errorf("members: %w", err)
	}
	for _, m := range members {
		if slices.Contains(m.Roles, role.Server) {
			e.servers++
		}
		if m.Status != client.MemberLeft && match(m) {
			e.Nodes = append(e.Nodes, Node{Member: m})
		}
	}
	small := len(e.Nodes) <= maxViews
	var wanted atomic.Int64 // member lists, other than the first node's
	wantView := func(n *Node) bool {
		return forDiagnosis && (n.Name == st.Name || (small || n.disagrees(st)) && wanted.Add(1) < maxViews)
	}
	wg := fanout.New(remote.MaxConcurrentQueries)
	startQuery := func(n *Node) {
		wg.Go(func() { query(ctx, d, n, wantView, forDiagnosis) })
	}
	var failed []*Node
	for i := range e.Nodes {
		if n := &e.Nodes[i]; n.Status == client.MemberFailed {
			failed = append(failed, n)
		} else {
			startQuery(n)
		}
	}
	// A member that is listed as failed may still be reachable from here, for example
	// during a partition. But usually the query just times out. So query failed members
	// last, and only a few of them.
	for i, n := range failed {
		if i < remote.MaxConcurrentQueries {
			startQuery(n)
		} else {
			n.Err = errFailedMember
		}
	}
	wg.Wait()

	if unlisted := e.unlistedMembers(members); len(unlisted) > 0 {
		for i := range unlisted {
			startQuery(&unlisted[i])
		}
		wg.Wait()
		e.Nodes = append(e.Nodes, unlisted...)
		slices.SortFunc(e.Nodes, func(a, b Node) int { return strings.Compare(a.Name, b.Name) })
	}
	if forDiagnosis {
		e.dropVanished()
		e.dnsDenied = len(e.dnsNodes()) > 0 && localLacksServices(ctx, c)
	}
	e.SkippedViews = max(int(wanted.Load())-(maxViews-1), 0)
	return e, nil
}

// disagrees reports whether the status of n suggests that its view of the members differs
// from that of the node with the status first. Failed members are not compared, because
// a node does not list those that failed before it joined.
func (n *Node) disagrees(first client.Status) bool {
	own := n.NodeStatus.Members
	return own[client.MemberAlive] != first.Members[client.MemberAlive] || own[client.MemberSuspect] > 0 ||
		slices.ContainsFunc(n.NodeStatus.Problems(), func(p client.Problem) bool { return p.Code == problem.Member })
}

// unlistedMembers returns the members that a responding node considers alive, but that are
// missing from the first node's list, usually because they have only just joined.
func (e *Survey) unlistedMembers(listed []client.Member) (nodes []Node) {
	seen := make(map[string]bool, len(listed))
	for _, m := range listed {
		seen[m.Name] = true
	}
	for _, n := range e.responding() {
		for name, m := range n.members {
			if !seen[name] && m.Status == client.MemberAlive {
				seen[name] = true
				nodes = append(nodes, Node{Member: m})
			}
		}
	}
	return nodes
}

// query fetches the status of n and estimates its clock offset. If wantView then reports true,
// it also fetches the member list of n.
func query(ctx context.Context, d *remote.Dialer, n *Node, wantView func(*Node) bool, withSettings bool) {
	if ctx.Err() != nil {
		n.Err = errOutOfTime
		return
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	c, err := d.ConnectMember(ctx, n.Member)
	if err != nil {
		n.Err = err
		return
	}
	defer c.Close()
	start := time.Now()
	if n.NodeStatus, n.Err = c.Status(ctx); n.Err != nil {
		return
	}
	if took := time.Since(start); n.NodeStatus.Diagnosis != nil {
		n.clockError = took / 2
		n.clockOffset = n.NodeStatus.Diagnosis.Time.Sub(start.Add(took / 2).Round(0)) // Round(0) strips the monotonic reading, to compare wall clocks
	}
	if withSettings && !IsRedacted(n.NodeStatus) {
		defer func() { n.settings = fetchSettings(ctx, c) }() // last, so that it cannot use up the time for the member list
	}
	if !wantView(n) {
		return
	}
	members, err := c.Members(ctx)
	if err != nil {
		n.NodeStatus, n.Err = client.Status{}, err
		return
	}
	n.members = make(map[string]client.Member, len(members))
	for _, m := range members {
		n.members[m.Name] = m
	}
}

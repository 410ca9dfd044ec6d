// Package doctor diagnoses a cluster, and implements "meshkv doctor" and "meshkv
// debug".
//
// Collection and diagnosis are separate. [Collect] and [Examine] query all members
// concurrently and return a [Survey]. [Diagnose] applies rules to a survey, without
// I/O, and returns the problems, each with its cause and a suggested fix. The rules
// compare the views of different nodes to find one root cause, such as a firewall
// that blocks one direction, for warnings that several nodes report. [WriteBundle]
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
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// queryTimeout limits how long one node may take to respond.
const queryTimeout = 3 * time.Second

var errFailedMember = errors.New("not queried, because this member has failed and only a few failed members are tried")

// subjects lists the areas that doctor checks. Scripts match on these values in its JSON
// output, so they must not change.
var subjects = []string{"who reaches whom", "addresses", "clocks", "disks", "open files", "memory", "certificates", "names", "versions", "majorities of strong keyspaces", "voters", "zones"}

// DescribeSubjects lists the areas that doctor checks, for the CLI's help and text output.
func DescribeSubjects() string {
	return strings.NewReplacer("who reaches whom", "connectivity", "majorities of strong keyspaces", "quorums").Replace(strings.Join(subjects, ", "))
}

// A Survey is the state collected from the members of a cluster and, optionally, from
// this machine. It is the input of [Diagnose].
type Survey struct {
	Nodes     []Node   // members that have not left, sorted by name
	firstNode string   // name of the node that provided the member list; empty if no node responded
	machine   *machine // nil if this machine was not examined
	// Cluster is the status of the first node, which includes the health of the Raft
	// groups.
	Cluster client.Status

	explained map[warning]bool // the node warnings whose root cause a rule has found
}

// A Node is a cluster member and its responses to doctor's queries.
type Node struct {
	client.Member                          // as reported by the node that provided the member list, or by a peer if that list lacks the member
	Err           error                    // why the node could not be queried; if set, the fields below are empty
	NodeStatus    client.Status            // the node's own status
	warnings      []client.Problem         // NodeStatus.Problems(), which Diagnose computes once
	members       map[string]client.Member // the node's view of the other members, by name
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
// for its status, including members that only other nodes know. It returns an error if
// that first node is unreachable or denies access. The survey is never nil.
func Collect(ctx context.Context, d *remote.Dialer) (*Survey, error) {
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
		if m.Status != client.MemberLeft {
			e.Nodes = append(e.Nodes, Node{Member: m})
		}
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, remote.MaxConcurrentQueries)
	startQuery := func(n *Node) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			query(ctx, d, n)
		})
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
	return e, nil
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

// query fetches the status and member list of n, and estimates its clock offset.
func query(ctx context.Context, d *remote.Dialer, n *Node) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	c, err := d.ConnectMember(ctx, n.Member)
	if err != nil {
		n.Err = err
		return
	}
	defer c.Close()
	members, err := c.Members(ctx)
	if err == nil {
		start := time.Now()
		n.NodeStatus, err = c.Status(ctx)
		if took := time.Since(start); err == nil && n.NodeStatus.Diagnosis != nil {
			n.clockError = took / 2
			n.clockOffset = n.NodeStatus.Diagnosis.Time.Sub(start.Add(took / 2).Round(0)) // Round(0) strips the monotonic reading, to compare wall clocks
		}
	}
	n.Err = err
	n.members = make(map[string]client.Member, len(members))
	for _, m := range members {
		n.members[m.Name] = m
	}
}

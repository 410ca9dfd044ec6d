// Package overview renders the pages of "meshkv status", which describes one node, and of
// "meshkv top", which shows the activity of all nodes. It performs no requests.
package overview

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

const (
	// maxStatusRows limits the rows of each status table. Rows that need attention are
	// sorted first, and -o json prints all.
	maxStatusRows = 20
	// maxOriginRows limits the rows of the replication lag table, which lists the nodes
	// whose writes take longest to arrive. A single table covers all keyspaces.
	maxOriginRows = 5
)

// WriteStatus writes a status as tables, which fit in 80 columns unless names are long. members is
// the node's member list; see [NeedsMembers]. If fold is set, the system keyspaces that need no
// attention share one row.
func WriteStatus(w io.Writer, st client.Status, members []client.Member, now time.Time, fold bool) error {
	if err := printNode(w, st, members); err != nil {
		return err
	}
	if err := printKeyspaces(w, st.Keyspaces, fold); err != nil {
		return err
	}
	for _, print := range []func(io.Writer, client.Status, time.Time) error{printStrongStates, printDivergences, printLinks, printOrigins} {
		if err := print(w, st, now); err != nil {
			return err
		}
	}
	return nil
}

// NeedsMembers reports whether some member is down. Otherwise [WriteStatus] needs no member list.
func NeedsMembers(st client.Status) bool {
	return st.Members[client.MemberFailed]+st.Members[client.MemberSuspect] > 0
}

// printMinority adds a row if the node may be on the smaller side of a partition.
func printMinority(t *display.Table, st client.Status, members []client.Member) {
	members = slices.DeleteFunc(slices.Clone(members), func(m client.Member) bool { return m.Status == client.MemberLeft })
	reached, silent := 0, []string(nil)
	for _, m := range role.PreferPermanent(members, func(m client.Member) []string { return m.Roles }) {
		if m.Status == client.MemberAlive {
			reached++
		} else if !m.Stopped {
			silent = append(silent, m.Name)
		}
	}
	if problem.IsMinority(reached, len(silent)) {
		p := problem.NewMinority(st.Name, max(st.Members[client.MemberAlive]-1, 0), len(members)-1, silent[0])
		t.Row("PROBLEM", p.Cause+". "+capitalized(p.Fix))
	}
}

func printNode(w io.Writer, st client.Status, members []client.Member) error {
	t := display.NewTable(w)
	t.Row("node", fmt.Sprintf("%s, %s, up %v", st.Name, display.Readiness(st), st.Uptime.Round(time.Second)))
	printMinority(t, st, members)
	for _, reason := range st.NotReady {
		t.Row("waits for", reason)
	}
	for _, warning := range st.Warnings {
		t.Row("WARNING", warning)
	}
	t.Row("meshkv", fmt.Sprintf("%s, incarnation %s", st.Version, st.Inc))
	if len(st.Older) > 0 {
		t.Row("speaks", fmt.Sprintf("%s, since %s", st.Speaks, describeOlder(st.Older)))
	}
	t.Row("mesh, api", fmt.Sprintf("%s, %s", st.MeshAddr, cmp.Or(st.APIAddr, "off")))
	t.Row("members", display.MemberCounts(st.Members))
	printHealth(t, st)
	printConflicts(t, st.Keyspaces)
	if st.Storage.Path == "" {
		t.Row("storage", "memory only")
	} else {
		t.Row("storage", fmt.Sprintf("%s, %s (log %s)", st.Storage.Path, display.Size(st.Storage.Bytes), display.Size(st.Storage.LogBytes)))
		if st.Storage.Backlog > 0 {
			t.Row("not on disk", fmt.Sprintf("%s, for %v", display.Size(st.Storage.Backlog), st.Storage.Lag.Round(time.Millisecond)))
		}
	}
	if st.Clock.Neighbours > 0 {
		t.Row("clock", fmt.Sprintf("%s off the median of %s", display.Duration(max(st.Clock.Offset.Abs(), time.Millisecond)), display.Plural(st.Clock.Neighbours, "peer")))
	}
	var dropped []string
	for _, reason := range slices.Sorted(maps.Keys(st.Drops)) {
		if st.Drops[reason] > 0 {
			dropped = append(dropped, fmt.Sprintf("%s %s", display.Thousands(st.Drops[reason]), reason))
		}
	}
	if len(dropped) > 0 {
		t.Row("dropped", strings.Join(dropped, ", "))
	}
	return t.Flush()
}

// printHealth adds the rows about the cluster's Raft groups.
func printHealth(t *display.Table, st client.Status) {
	if tolerance := doctor.DescribeTolerance(st); tolerance != "" {
		t.Row("tolerance", tolerance)
	}
	if st.Health == nil {
		return
	}
	for _, p := range st.Health.Problems {
		if !slices.ContainsFunc(st.Problems(), func(w client.Problem) bool {
			return problem.Named(cmp.Or(st.Health.SeenBy, st.Name), w.Cause) == p.Problem || w.Cause == p.Problem
		}) {
			t.Row("PROBLEM", p.Problem+". "+capitalized(p.Action))
		}
	}
	for _, reason := range st.Health.Reasons {
		if !slices.ContainsFunc(st.Health.Problems, func(p client.HealthProblem) bool { return p.Problem == reason }) {
			t.Row("note", reason)
		}
	}
}

// printConflicts adds a row for each keyspace that has keys with concurrent values.
func printConflicts(t *display.Table, all []client.KeyspaceStatus) {
	all = slices.DeleteFunc(slices.Clone(all), func(k client.KeyspaceStatus) bool { return k.Conflicts == 0 || isSystem(k.Name) })
	for _, k := range all[:min(len(all), maxStatusRows)] {
		t.Row("conflicts", fmt.Sprintf("%s; see 'meshkv ls %s --conflicts'", display.Keys(k.Conflicts), k.Name))
	}
}

// capitalized starts an ASCII sentence with a capital letter.
func capitalized(s string) string {
	n := min(len(s), 1)
	return strings.ToUpper(s[:n]) + s[n:]
}

// describeOlder names the members whose older version keeps the cluster from using
// newer protocol features.
func describeOlder(names []string) string {
	shown := names[:min(3, len(names))]
	text := strings.Join(shown, ", ")
	if more := len(names) - len(shown); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	if len(names) == 1 {
		return text + " runs an older version"
	}
	return text + " run an older version"
}

// printKeyspaces prints the table of eventual keyspaces, with those that need
// attention first.
func printKeyspaces(w io.Writer, keyspaces []client.KeyspaceStatus, fold bool) error {
	if len(keyspaces) == 0 {
		return nil
	}
	all := slices.Clone(keyspaces)
	if fold {
		all = foldSystem(all)
	}
	slices.SortStableFunc(all, func(a, b client.KeyspaceStatus) int { return cmp.Compare(severity(b), severity(a)) })
	fmt.Fprintln(w)
	t := display.NewTable(w, "KEYSPACE", "KEYS", "SIZE", "LAG P50", "P99", "QUEUED", "SESSIONS", "STATE")
	for _, k := range all[:min(len(all), maxStatusRows)] {
		t.Row(display.ShortName(k.Name), display.Thousands(k.Keys), display.Size(k.Bytes), display.Duration(k.Lag.P50), display.Duration(k.Lag.P99), display.Thousands(k.QueuedOps), display.Thousands(k.SessionsDone), stateOf(k))
	}
	return finishTable(t, w, len(all))
}

// isSystem reports whether meshkv itself writes to the keyspace, as to the service catalog.
func isSystem(keyspace string) bool { return strings.HasPrefix(keyspace, "_") }

// foldSystem replaces the system keyspaces that need no attention with one last row, which has
// their total size and their highest lag.
func foldSystem(all []client.KeyspaceStatus) (rows []client.KeyspaceStatus) {
	var sum client.KeyspaceStatus
	folded := 0
	for _, k := range all {
		if !isSystem(k.Name) || severity(k) > 1 {
			rows = append(rows, k)
			continue
		}
		folded++
		sum.Keys, sum.Bytes, sum.QueuedOps, sum.SessionsDone = sum.Keys+k.Keys, sum.Bytes+k.Bytes, sum.QueuedOps+k.QueuedOps, sum.SessionsDone+k.SessionsDone
		sum.LinksBehind, sum.SessionsRunning, sum.Unequal = sum.LinksBehind+k.LinksBehind, sum.SessionsRunning+k.SessionsRunning, sum.Unequal+k.Unequal
		sum.Lag.P50, sum.Lag.P99, sum.Neighbours = max(sum.Lag.P50, k.Lag.P50), max(sum.Lag.P99, k.Lag.P99), max(sum.Neighbours, k.Neighbours)
	}
	if folded == 0 {
		return rows
	}
	sum.Name = fmt.Sprintf("(%d system)", folded)
	return append(rows, sum)
}

// maxReplicaAge is the age beyond which a replica cannot tell how far behind it is.
const maxReplicaAge = 15 * time.Second

// printStrongStates prints the node's replicas of strong keyspaces, the stalest first.
func printStrongStates(w io.Writer, st client.Status, _ time.Time) error {
	if len(st.Strong) == 0 {
		return nil
	}
	all := slices.Clone(st.Strong)
	age := func(s client.StrongStatus) time.Duration {
		if s.Age < 0 {
			return math.MaxInt64
		}
		return s.Age
	}
	slices.SortStableFunc(all, func(a, b client.StrongStatus) int {
		return cmp.Or(cmp.Compare(b.Behind, a.Behind), cmp.Compare(age(b), age(a)))
	})
	fmt.Fprintln(w)
	t := display.NewTable(w, "STRONG", "HERE", "LEADER", "REVISION", "BEHIND", "AGE")
	for _, s := range all[:min(len(all), maxStatusRows)] {
		old := "unknown"
		if s.Age >= 0 {
			old = display.Duration(s.Age)
		}
		outOfTouch := age(s) > maxReplicaAge || s.Role != "copy" && s.Leader == ""
		t.Row(display.ShortName(s.Name), s.Role, display.ShortName(cmp.Or(s.Leader, "-")), display.Unless(s.Age < 0 && s.Revision == 0, display.Thousands(s.Revision)),
			display.Unless(outOfTouch && s.Behind == 0, display.Thousands(s.Behind)), old)
	}
	return finishTable(t, w, len(all))
}

// severity ranks how urgently a keyspace needs attention, from 0 (healthy) to 4
// (diverged).
func severity(k client.KeyspaceStatus) int {
	switch {
	case k.Diverged:
		return 4
	case k.FuseHeld > 0:
		return 3
	case k.Bootstrap.Running:
		return 2
	case k.LinksBehind > 0, k.SessionsRunning > 0:
		return 1
	}
	return 0
}

// stateDropsHeld is the state shown for a keyspace in which syncing with a peer would
// delete so many values that a circuit breaker has blocked it. See
// client.KeyspaceStatus.FuseHeld.
const stateDropsHeld = "drops held"

func stateOf(k client.KeyspaceStatus) string {
	switch {
	case k.Diverged:
		return "DIVERGED"
	case k.FuseHeld > 0:
		return stateDropsHeld
	case k.Bootstrap.Running:
		return "filling" + percent(k.Bootstrap.Done, k.Bootstrap.Total)
	case k.LinksBehind > 0:
		return "behind"
	case k.SessionsRunning > 0:
		return "repairing"
	case k.Unequal > 0:
		return "changing"
	case k.Neighbours == 0:
		return "alone"
	}
	return "in sync"
}

func printDivergences(w io.Writer, st client.Status, now time.Time) error {
	for _, k := range st.Keyspaces {
		for _, d := range k.Divergences {
			fmt.Fprintf(w, "\n%s differs from %s for %v:\n%s\n", display.ShortName(k.Name), display.ShortName(d.Peer), now.Sub(d.Since).Round(time.Second), d.Reason)
			for _, key := range d.Keys {
				fmt.Fprintf(w, "  %s\n", display.Shorten([]byte(key)))
			}
		}
	}
	return nil
}

// printLinks prints the table of links, with the largest backlog first.
func printLinks(w io.Writer, st client.Status, _ time.Time) error {
	if len(st.Links) == 0 {
		return nil
	}
	all := slices.Clone(st.Links)
	slices.SortStableFunc(all, func(a, b client.LinkStatus) int {
		return cmp.Or(cmp.Compare(b.Behind, a.Behind), cmp.Compare(b.QueuedBytes, a.QueuedBytes))
	})
	fmt.Fprintln(w)
	t := display.NewTable(w, "LINK", "RTT", "ROLE", "SENT", "RECEIVED", "QUEUED", "STATE")
	for _, l := range all[:min(len(all), maxStatusRows)] {
		t.Row(display.ShortName(l.Peer), display.Duration(l.RTT), roleOf(l), display.Size(int64(l.SentBytes)), display.Size(int64(l.RecvBytes)), display.Thousands(l.Queued), linkState(l, len(st.Keyspaces)))
	}
	return finishTable(t, w, len(all))
}

// roleOf formats the role that the peer on link l has in the gossip broadcast. A peer has
// a separate role in each keyspace. If its roles differ, roleOf lists each role with the
// number of keyspaces in which the peer has it.
func roleOf(l client.LinkStatus) string {
	roles := slices.Sorted(maps.Keys(l.Roles))
	if len(roles) < 2 {
		return strings.Join(roles, "")
	}
	for i, role := range roles {
		roles[i] = fmt.Sprintf("%d %s", l.Roles[role], role)
	}
	return strings.Join(roles, " ")
}

func linkState(l client.LinkStatus, keyspaces int) string {
	held := 0
	for _, n := range l.Roles {
		held += n
	}
	switch {
	case l.Behind > 0:
		return "behind"
	case l.Sessions > 0:
		return "repairing"
	case l.InSync == held:
		return "in sync"
	}
	return fmt.Sprintf("%d of %d in sync", l.InSync, min(held, keyspaces))
}

// printOrigins prints the nodes whose writes arrive with the highest lag.
func printOrigins(w io.Writer, st client.Status, now time.Time) error {
	type row struct {
		keyspace string
		client.OriginStatus
	}
	var all []row
	for _, k := range st.Keyspaces {
		for _, o := range k.Origins {
			if o.Count > 0 {
				all = append(all, row{k.Name, o})
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	slices.SortStableFunc(all, func(a, b row) int { return cmp.Or(cmp.Compare(b.P99, a.P99), cmp.Compare(b.P50, a.P50)) })
	fmt.Fprintln(w)
	t := display.NewTable(w, "SLOWEST ORIGINS", "KEYSPACE", "LAG P50", "P99", "SAMPLES", "HEARD")
	for _, o := range all[:min(len(all), maxOriginRows)] {
		t.Row(display.ShortName(o.Name), display.ShortName(o.keyspace), display.Duration(o.P50), display.Duration(o.P99), display.Thousands(o.Count), ago(now, o.Heard))
	}
	return t.Flush()
}

// finishTable flushes t, and prints a note if the total number of rows exceeds
// maxStatusRows.
func finishTable(t *display.Table, w io.Writer, rows int) error {
	if err := t.Flush(); err != nil {
		return err
	}
	if rows > maxStatusRows {
		fmt.Fprintf(w, "and %d more: -o json shows all\n", rows-maxStatusRows)
	}
	return nil
}

// ago formats the time from t to now, or returns "" if t is unknown.
func ago(now, t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return display.Age(now.Sub(t)) + " ago"
}

// percent formats done/total as a percentage with a leading space, or returns "" if
// total is unknown.
func percent(done, total int) string {
	if total <= 0 {
		return ""
	}
	return fmt.Sprintf(" %d%%", min(100*done/total, 100))
}

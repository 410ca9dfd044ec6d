//go:build linux

package workload

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// HealthReset is the kind of anomaly in which a restart has made an instance critical. The manual allows that if the
// node's disk was full or hung.
const HealthReset = "health reset"

// A serviceChange is a change to an instance that may have taken effect.
type serviceChange struct {
	*history.Op
	serviceArgs
}

// A catalogRead is a successful query.
type catalogRead struct {
	*history.Op
	catalogView
}

// checkServices checks the consecutive results of each reader, and the final ones.
func checkServices(ops []history.Op) (v check.Verdict) {
	changes := make(map[string][]serviceChange) // by instance; each has one client, so these are in order
	reads := make(map[int][]catalogRead)        // by reader
	var final []catalogRead
	for i := range ops {
		o := &ops[i]
		change, read := serviceChange{Op: o}, catalogRead{Op: o}
		if err := o.Decode(&change.serviceArgs, &read.catalogView); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		switch {
		case o.Outcome == history.Failed:
		case o.Name == queryOp:
			reads[o.Client] = append(reads[o.Client], read)
		case o.Name == lastOp:
			final = append(final, read)
		default:
			changes[o.Key] = append(changes[o.Key], change)
		}
	}
	queries := 0
	for _, reader := range slices.Sorted(maps.Keys(reads)) {
		queries += len(reads[reader])
		checkQueries(&v, reads[reader], changes)
	}
	for _, read := range final {
		checkFinalCatalog(&v, read, changes)
	}
	if len(changes) < 2 || queries == 0 || len(final) == 0 {
		v.Inconclusive("too few operations: %d instances, %d queries, %d final reads", len(changes), queries, len(final))
	}
	v.Note("%d instances, %d results of blocking queries", len(changes), queries)
	return v
}

// checkQueries checks that an instance disappears from one reader's results only if it was
// deregistered or its node is gone, and that a deregistered instance does not return. A
// restart of either node ends these obligations, because it may lose unsynced writes.
func checkQueries(v *check.Verdict, reads []catalogRead, changes map[string][]serviceChange) {
	listed, removed := make(map[string]catalogRead), make(map[string]catalogRead) // the read that last showed each state
	for _, read := range reads {
		for id := range read.Instances {
			if len(changes[id]) == 0 {
				v.AddAnomaly("invented", []int{read.Index}, "%s lists instance %s, which was never registered", read.Node, id)
				continue
			}
			if before, ok := removed[id]; ok && sameProcesses(before, read, changes[id][0].Node) {
				v.AddAnomaly("resurrected", []int{before.Index, read.Index}, "%s lists instance %s again after its deregistration", read.Node, id)
			}
			delete(removed, id)
			listed[id] = read
		}
		for id, before := range listed {
			if read.Instances[id] != "" {
				continue
			}
			delete(listed, id)
			first, last := changes[id][0], changes[id][len(changes[id])-1]
			switch {
			case !sameProcesses(before, read, first.Node):
			case last.Name == deregisterOp && last.Begin <= read.End:
				if last.Pid == read.Pids[first.Node] {
					removed[id] = read
				}
			case first.Pid == read.Pids[first.Node] || first.Durable && first.Outcome == history.OK:
				v.AddAnomaly("lost", []int{first.Index, before.Index, read.Index}, "%s no longer lists instance %s of %s, which is still a member", read.Node, id, first.Node)
			}
		}
	}
}

// sameProcesses reports whether the reader's node and the owner were the same running
// members in two reads.
func sameProcesses(a, b catalogRead, owner string) bool {
	return a.Pids[owner] != 0 && a.Pids[owner] == b.Pids[owner] && a.Pids[a.Node] == b.Pids[b.Node]
}

// checkFinalCatalog checks that a reader's last result has the latest change of every instance.
func checkFinalCatalog(v *check.Verdict, read catalogRead, changes map[string][]serviceChange) {
	if read.Instances[lastInstance] == "" {
		v.AddAnomaly("missed", []int{read.Index}, "the blocking queries at %s never returned the last registration", read.Node)
		return
	}
	if len(read.Critical) > 0 {
		v.AddAnomaly("critical", []int{read.Index}, "%s reports the nodes of the instances %v as critical, although all nodes run", read.Node, read.Critical)
	}
	for _, id := range slices.Sorted(maps.Keys(changes)) {
		pid := read.Pids[changes[id][0].Node]
		var allowed []client.CheckStatus // "" means absent
		certain := false
		for _, c := range slices.Backward(changes[id]) {
			allowed = append(allowed, c.Status)
			// A registration is on disk when it is acknowledged, but a change of status is not.
			persisted := c.Durable && (c.Name == deregisterOp || c.Op == changes[id][0].Op)
			if certain = c.Outcome == history.OK && pid != 0 && (c.Pid == pid || persisted); certain {
				break
			}
		}
		if !certain {
			allowed = append(allowed, "")
		}
		if got := read.Instances[id]; !slices.Contains(allowed, got) {
			kind := "not as it was"
			if got == client.CheckCritical && changes[id][len(changes[id])-1].Pid != pid {
				kind = HealthReset
			}
			v.AddAnomaly(kind, []int{read.Index}, "%s reports instance %s as %q, want one of %q", read.Node, id, got, allowed)
		}
	}
}

package overview

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/keyspace"
)

// An Activity summarizes the load on a cluster during one interval.
type Activity struct {
	Requests  float64        `json:"requests_per_second"`
	Latency   float64        `json:"latency_ms"` // mean latency of a request
	Writes    float64        `json:"writes_per_second"`
	Lag       float64        `json:"lag_p99_ms"` // maximum over all nodes
	Nodes     []nodeLoad     `json:"nodes"`
	Keyspaces []keyspaceLoad `json:"keyspaces"`
	Warnings  []string       `json:"warnings"`
}

type nodeLoad struct {
	Name     string              `json:"name"`
	Status   client.MemberStatus `json:"status"`
	Asked    bool                `json:"asked"` // whether the node responded; if not, its load is unknown
	Requests float64             `json:"requests_per_second"`
	Latency  float64             `json:"latency_ms"`
	Writes   float64             `json:"writes_per_second"`
	Lag      float64             `json:"lag_p99_ms"`
	Memory   int64               `json:"memory_bytes"`
	Links    int                 `json:"links"`
	Queued   int                 `json:"queued"`
	RTT      float64             `json:"rtt_ms"` // measured from the node at --addr
	// Either is set if the node has just started, and RequestsUnknown also without admin permission.
	RequestsUnknown bool `json:"requests_unknown,omitempty"`
	WritesUnknown   bool `json:"writes_unknown,omitempty"`
}

type keyspaceLoad struct {
	Name        string        `json:"name"`
	Keys        int           `json:"keys"`
	Bytes       int64         `json:"bytes"`
	Writes      float64       `json:"writes_per_second"`
	Lag         float64       `json:"lag_p99_ms"`
	State       keyspaceState `json:"state"`                  // the worst state on any node
	SizeUnknown bool          `json:"size_unknown,omitempty"` // Keys and Bytes are unknown
	severity    int
}

// A keyspaceState is a keyspace's state as tables show it.
type keyspaceState string

// MarshalText returns the state's JSON value. Scripts match on these values, so they
// must not change when a table is reworded.
func (s keyspaceState) MarshalText() ([]byte, error) {
	if s == stateDropsHeld {
		return []byte("fuse holds"), nil
	}
	return []byte(s), nil
}

// ActivityOf computes the activity between two surveys of the same cluster. The rates of a
// node that restarted in between are unknown.
func ActivityOf(before, now *doctor.Survey, took time.Duration) *Activity {
	l := &Activity{Nodes: []nodeLoad{}, Keyspaces: []keyspaceLoad{}, Warnings: []string{}}
	past := make(map[string]*doctor.Node)
	for i := range before.Nodes {
		past[before.Nodes[i].Name] = &before.Nodes[i]
	}
	rate := func(now, before uint64) float64 {
		if now < before || took <= 0 {
			return 0
		}
		return float64(now-before) / took.Seconds()
	}
	spaces := make(map[string]*keyspaceLoad)
	var busy time.Duration // total time that all nodes spent on requests
	var requests uint64
	for i := range now.Nodes {
		n := &now.Nodes[i]
		row := nodeLoad{Name: n.Name, Status: n.Status, Asked: n.Err == nil, RTT: display.Millis(n.RTT)}
		old := past[n.Name]
		if old == nil || old.NodeStatus.Uptime > n.NodeStatus.Uptime {
			old = &doctor.Node{}
		}
		row.RequestsUnknown = n.NodeStatus.Diagnosis == nil || old.NodeStatus.Diagnosis == nil
		row.WritesUnknown = n.Err != nil || old.NodeStatus.Uptime == 0
		if d, was := n.NodeStatus.Diagnosis, old.NodeStatus.Diagnosis; d != nil {
			row.Memory = d.Memory
			if was != nil && d.Requests > was.Requests {
				count, time := d.Requests-was.Requests, d.RequestTime-was.RequestTime
				row.Requests, row.Latency = rate(d.Requests, was.Requests), display.Millis(time)/float64(count)
				busy, requests = busy+time, requests+count
			}
		}
		issued := make(map[string]uint64)
		for _, k := range old.NodeStatus.Keyspaces {
			issued[k.Name] = k.OpsIssued
		}
		for _, k := range n.NodeStatus.Keyspaces {
			if isSystem(k.Name) {
				continue
			}
			s := spaces[k.Name]
			if s == nil {
				s = &keyspaceLoad{Name: k.Name, severity: -1}
				spaces[k.Name] = s
			}
			writes := 0.0
			if was, known := issued[k.Name]; known {
				writes = rate(k.OpsIssued, was)
			}
			row.Writes += writes
			row.Queued += k.QueuedOps
			row.Lag = max(row.Lag, display.Millis(k.Lag.P99))
			s.Writes, s.Keys, s.Bytes, s.Lag = s.Writes+writes, max(s.Keys, k.Keys), max(s.Bytes, k.Bytes), max(s.Lag, display.Millis(k.Lag.P99))
			if w := severity(k); w > s.severity {
				s.severity, s.State = w, keyspaceState(stateOf(k))
			}
		}
		revisions := make(map[string]uint64)
		for _, k := range old.NodeStatus.Strong {
			revisions[k.Name] = k.Revision
		}
		for _, k := range n.NodeStatus.Strong { // all replicas see the same writes, so use the maximum rather than the sum
			s := spaces[k.Name]
			if s == nil {
				s = &keyspaceLoad{Name: k.Name, SizeUnknown: true}
				spaces[k.Name] = s
			}
			if was, known := revisions[k.Name]; known {
				s.Writes = max(s.Writes, rate(k.Revision, was))
			}
			if s.State = "strong"; k.Role != "copy" && k.Leader == "" {
				s.State, s.severity = "no leader", 4
			}
		}
		row.Links = len(n.NodeStatus.Links)
		for _, text := range n.NodeStatus.Warnings {
			l.Warnings = append(l.Warnings, n.Name+": "+text)
		}
		l.Nodes = append(l.Nodes, row)
		l.Requests, l.Writes, l.Lag = l.Requests+row.Requests, l.Writes+row.Writes, max(l.Lag, row.Lag)
	}
	foldMirrors(spaces)
	if requests > 0 {
		l.Latency = display.Millis(busy) / float64(requests)
	}
	for _, name := range slices.Sorted(maps.Keys(spaces)) {
		l.Keyspaces = append(l.Keyspaces, *spaces[name])
	}
	slices.SortStableFunc(l.Keyspaces, func(a, b keyspaceLoad) int {
		return cmp.Or(cmp.Compare(b.severity/2, a.severity/2), cmp.Compare(b.Writes, a.Writes))
	})
	return l
}

// foldMirrors merges the two table rows of a strong keyspace: one for the keyspace and one
// for its mirror (read-only replica). Only the mirror's row has a size and a lag, so
// foldMirrors copies them to the keyspace's row. It then removes the mirror's row, unless
// that row shows a problem.
func foldMirrors(spaces map[string]*keyspaceLoad) {
	for name, s := range spaces {
		if m := spaces[name+keyspace.MirrorSuffix]; m != nil {
			s.Keys, s.Bytes, s.Lag, s.SizeUnknown = m.Keys, m.Bytes, m.Lag, false
			if m.severity < 2 {
				delete(spaces, m.Name)
			}
		}
	}
}

// SetStrongSizes fills in the sizes of strong keyspaces from one node's list. A polled status has
// them only for read-only replicas, which a cluster that consists only of servers does not have.
func (l *Activity) SetStrongSizes(infos []client.KeyspaceInfo) {
	for _, info := range infos {
		i := slices.IndexFunc(l.Keyspaces, func(k keyspaceLoad) bool { return k.Name == info.Name })
		if i >= 0 && info.Mode == string(client.ModeStrong) && !info.SizeUnknown {
			l.Keyspaces[i].Keys, l.Keyspaces[i].Bytes, l.Keyspaces[i].SizeUnknown = info.Keys, info.Bytes, false
		}
	}
}

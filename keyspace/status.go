package keyspace

import (
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
)

const (
	// shownOrigins limits the number of writers whose replication lag is reported.
	shownOrigins = 20
	// allOrigins is a limit large enough to include every writer that a replicator
	// tracks.
	allOrigins = 1 << 20
)

// locked calls get on the replicator under the keyspace's mutex and returns the result.
func locked[T any](k *Keyspace, get func(*gossip.Replicator) T) T {
	k.mu.Lock()
	defer k.mu.Unlock()
	return get(k.rep)
}

// Links returns the state and queue size of each peer's link.
func (k *Keyspace) Links() []gossip.LinkStats { return locked(k, (*gossip.Replicator).Links) }

// Stats describes the replication of the keyspace.
func (k *Keyspace) Stats() gossip.Stats { return locked(k, (*gossip.Replicator).Stats) }

// QuickStats is a cheaper Stats for periodic checks; see [gossip.Replicator.QuickStats].
func (k *Keyspace) QuickStats() gossip.Stats { return locked(k, (*gossip.Replicator).QuickStats) }

// Divergences returns the active alarms about peers whose replicas differ from this
// one.
func (k *Keyspace) Divergences() []gossip.Divergence {
	return locked(k, (*gossip.Replicator).Divergences)
}

// Bytes returns the total size of the keys, paths and values of the live cells.
func (k *Keyspace) Bytes() int64 { return k.index.Bytes() }

// Status describes the keyspace for operators.
func (k *Keyspace) Status() client.KeyspaceStatus {
	k.mu.Lock()
	s, links := k.rep.Stats(), k.rep.Links()
	total, origins := k.rep.Lags(allOrigins)
	divergences, filling := k.rep.Divergences(), k.rep.Bootstrap()
	st := client.KeyspaceStatus{
		Name:         k.name,
		Keys:         k.index.Keys() - k.hiddenKeys.Len(),
		Cells:        k.index.Len(),
		Pending:      s.Pending,
		ClockEntries: s.ClockEntries,
		Rejected:     k.rejected.Load(),
		Conflicts:    k.countConflicts(),
		Joining:      k.rep.JoinProgress().Joining,
	}
	clock := k.rep.Replica().Clock()
	for _, inc := range clock.Incs() {
		e := clock.Entry(inc)
		if e.Closed {
			st.ClockClosed++
		}
		if e.Sealed {
			st.ClockSealed++
		}
	}
	k.mu.Unlock()

	st.Bytes, st.Watchers, st.OpsIssued = k.Bytes(), k.feed.Watches(), k.issued.Load()
	st.OpsApplied, st.OpsDuplicate = uint64(s.OpsReceived-s.OpsDuplicate), uint64(s.OpsDuplicate)
	st.QueuedOps, st.QueuedBytes, st.RecentBytes = s.QueuedOps, s.QueuedBytes, s.RingBytes
	st.LinksBehind, st.SessionsRunning, st.FuseHeld = s.LinksBehind, s.Sessions, s.FuseHeld
	st.SessionsDone, st.SessionsAborted = uint64(s.SessionsDone), uint64(s.SessionsAborted+s.SessionsTimedOut)
	st.SessionSentBytes, st.SessionRecvBytes = uint64(s.SessionBytesSent), uint64(s.SessionBytesReceived)
	for _, l := range links {
		if l.Role != gossip.RoleQuiet {
			st.Neighbours++
		}
		if l.Unequal >= 2 {
			st.Unequal++
		}
	}
	st.Bootstrap = client.BootstrapStatus{Running: filling.Running, Peer: PeerName(filling.Peer), Done: filling.Done, Total: filling.Total}
	st.Scrub = client.ScrubStatus{Runs: uint64(s.Scrubs), Differences: uint64(s.ScrubDifferences)}
	st.Lag = lagStatus(total)
	st.Origins = k.originStatuses(origins)
	for _, d := range divergences {
		st.Divergences = append(st.Divergences, client.DivergenceStatus{
			Peer: PeerName(d.Peer), Since: d.Since, Reason: d.Reason.String(), Keys: differingKeys(d.Differs),
		})
	}
	st.Diverged = len(divergences) > 0
	st.Drops = Drops(s)
	st.Refused, st.Invalid = k.Refused(), k.violations.invalid.Load()
	return st
}

// originStatuses converts the replication lag of each writer to its public form. It
// returns at most shownOrigins entries, in the given order. A node that has restarted
// appears under several writer IDs, and only the one heard from most recently is kept.
func (k *Keyspace) originStatuses(origins []gossip.OriginLag) []client.OriginStatus {
	newest := make(map[string]time.Time, len(origins))
	for _, o := range origins {
		if name := k.writerName(o.Origin); o.Heard.After(newest[name]) {
			newest[name] = o.Heard
		}
	}
	var out []client.OriginStatus
	for _, o := range origins {
		name := k.writerName(o.Origin)
		heard, ok := newest[name]
		if !ok || !heard.Equal(o.Heard) {
			continue
		}
		delete(newest, name)
		if out = append(out, client.OriginStatus{Name: name, Heard: o.Heard, LagStatus: lagStatus(o.LagSummary)}); len(out) == shownOrigins {
			break
		}
	}
	return out
}

func lagStatus(s gossip.LagSummary) client.LagStatus {
	return client.LagStatus{Count: uint64(s.Recent), P50: s.P50, P99: s.P99}
}

// differingKeys returns the distinct keys in a sample of differences.
func differingKeys(all []gossip.Difference) (keys []string) {
	for _, d := range all {
		if d.Key != "" && !slices.Contains(keys, d.Key) {
			keys = append(keys, d.Key)
		}
	}
	return keys
}

// PeerName returns the node name in a peer ID.
func PeerName(id gossip.PeerID) string {
	name, _, _ := strings.Cut(string(id), "/")
	return name
}

// Drops returns the drop counters of s by reason. It finds the fields whose names start
// with "Drop" by reflection, so that new counters are included automatically.
func Drops(s gossip.Stats) map[string]uint64 {
	out := make(map[string]uint64)
	v := reflect.ValueOf(s)
	for i := range v.NumField() {
		if reason, ok := strings.CutPrefix(v.Type().Field(i).Name, "Drop"); ok {
			out[snake(reason)] = uint64(v.Field(i).Int())
		}
	}
	return out
}

// snake converts a field name to a metric label: IHave becomes ihave, and NoLink
// becomes no_link.
func snake(name string) string {
	var b strings.Builder
	for i, r := range name {
		upper := unicode.IsUpper(r)
		if upper && i > 1 {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}

// OldestWriter returns the oldest incarnation in the replica's clock, or 0 if there is
// none.
func (k *Keyspace) OldestWriter() crdt.Inc {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, inc := range k.rep.Replica().Clock().Incs() { // ascending
		if inc != 0 { // entry 0 is reserved for the clock's own use and is not a writer
			return inc
		}
	}
	return 0
}

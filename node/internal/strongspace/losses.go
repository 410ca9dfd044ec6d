package strongspace

import (
	"context"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// The causes of a loss.
const (
	causeRecovered = "the keyspace had lost its quorum, and continues from the newest surviving replica, or empty if there was none"
	causeConflict  = "two groups of servers have met, and this node now uses the strong keyspaces of the other one"
	causeCreated   = "the servers have found no earlier strong keyspaces, and start without any"
)

// losses queues the calls of Config.OnLoss, so that a slow application blocks nothing. It holds one call per cause.
type losses struct {
	added chan struct{} // capacity 1

	mu      sync.Mutex // protects pending
	pending []loss
}

type loss struct {
	cause     string
	keyspaces []string // nil means all
}

func (l *losses) add(cause string, keyspaces ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer wait.Notify(l.added)
	i := slices.IndexFunc(l.pending, func(p loss) bool { return p.cause == cause })
	if i < 0 {
		l.pending = append(l.pending, loss{cause, keyspaces})
		return
	}
	all := append(l.pending[i].keyspaces, keyspaces...)
	slices.Sort(all)
	l.pending[i].keyspaces = slices.Compact(all)
}

func (l *losses) take() []loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.pending
	l.pending = nil
	return all
}

// noteEntry queues the loss that the replacement of old by e implies. old is zero if e is the first entry.
func (m *Manager) noteEntry(old, e host.Entry) {
	was, k := &old.Keyspace, &e.Keyspace
	switch {
	case k.Name == host.System:
		if m.expects && old.Revision == 0 && e.Revision == 1 { // only the founders see the first revision
			m.losses.add(causeCreated)
		}
	case old.Cluster != e.Cluster, k.Shared, k.Removed, was.Removed, was.Gen != k.Gen:
	case was.Log != "" && (was.LogGroup == "" || k.LogGroup == ""): // the entry of the shared log has not arrived yet
	case was.Group() != k.Group():
		m.losses.add(causeRecovered, k.Name)
		if h := m.host.Load(); h != nil {
			m.noteIssued(h, k.Name)
		}
	}
}

// reportLosses calls Config.OnLoss until ctx is done.
func (m *Manager) reportLosses(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.losses.added:
		}
		for _, l := range m.losses.take() {
			if l.cause == causeRecovered { // the other causes are logged where they occur
				m.cfg.Logger.Warn("acknowledged strong writes may be lost: "+l.cause, "keyspaces", l.keyspaces)
			}
			if m.cfg.OnLoss != nil {
				m.cfg.OnLoss(l.keyspaces, l.cause)
			}
		}
	}
}

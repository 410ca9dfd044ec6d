package mesh

import (
	"context"
	"path/filepath"
	"time"

	refusalnote "github.com/meshkv/meshkv/internal/base/refusal"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// admittedAfter is how long a link must last to show that a node is no longer refused. A peer
// that has no link to the other owner of the name accepts one at first.
const admittedAfter = 5 * time.Second

// recordRefusal notes beside the identity file why the cluster has refused this node.
func (m *Mesh) recordRefusal(cause error) {
	if m.cfg.IdentityPath == "" {
		return
	}
	if err := refusalnote.Record(filepath.Dir(m.cfg.IdentityPath), m.cfg.Name, cause.Error()); err != nil {
		m.cfg.Logger.Warn("cannot record that the cluster has refused this node; stop 'meshkv net run' if it runs on this machine", "err", err)
	}
}

// clearRefusal deletes the note of an earlier run, once the cluster has admitted this node.
func (m *Mesh) clearRefusal(ctx context.Context) {
	dir := filepath.Dir(m.cfg.IdentityPath)
	for m.cfg.IdentityPath != "" && refusalnote.Reason(dir, m.cfg.Name) != "" && wait.Sleep(ctx, time.Second) == nil {
		admitted := false
		m.mu.Lock()
		for _, l := range m.byName {
			admitted = admitted || l.LastPong().Sub(l.created) >= admittedAfter
		}
		m.mu.Unlock()
		if !admitted {
			continue
		}
		if err := refusalnote.Clear(dir); err != nil {
			m.cfg.Logger.Warn("cannot delete the note that the cluster had refused this node", "err", err)
		}
		return
	}
}

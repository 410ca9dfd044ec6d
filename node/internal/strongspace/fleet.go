package strongspace

import (
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/healing"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A fleet implements host.Fleet. It is safe for concurrent use.
type fleet struct {
	mesh      *mesh.Mesh
	directory *peers.Directory

	mu        sync.Mutex // protects the fields below
	leasesEnd time.Time
	waiting   string
}

func (f *fleet) Seeds(since time.Time) (addrs []string) {
	f.mesh.RefreshSeeds()
	for _, s := range f.mesh.Seeds() {
		if s.LookedUp.Before(since) {
			return nil
		}
		addrs = append(addrs, strings.Fields(s.Replicas)...)
	}
	return addrs
}

func (f *fleet) Members() (running []healing.Member) {
	for _, m := range f.directory.View().Monitored {
		if m.Self || m.Alive() {
			running = append(running, healing.Member{Name: m.Name, Addr: m.Addr, Server: m.IsServer()})
		}
	}
	return running
}

func (f *fleet) HasDisk(server string) bool {
	m := f.directory.View().Member(server)
	return m.Record != nil && !m.Left() && !m.Record.Diskless
}

func (f *fleet) LeasesLeft() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return max(time.Until(f.leasesEnd), 0)
}

func (f *fleet) NoteWaiting(reason string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiting = reason
}

// warnings explains why a lost quorum has not healed yet.
func (f *fleet) warnings() []problem.Problem {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.waiting == "" {
		return nil
	}
	return []problem.Problem{{
		Code:  problem.Healing,
		Cause: "a Raft group has no quorum, and has not healed yet: " + f.waiting,
		Fix:   "no action is needed unless this persists; if the missing voters are gone, 'meshkv recover' does not wait",
	}}
}

// NoteLease records that a client of this node has been granted a lease, or has renewed it.
func (m *Manager) NoteLease(ttl time.Duration) {
	f := &m.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	if end := time.Now().Add(ttl); end.After(f.leasesEnd) {
		f.leasesEnd = end
	}
}

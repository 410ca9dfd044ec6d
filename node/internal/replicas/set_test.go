package replicas

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/placements"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A testSet is a Set on a node that has no mesh and no store.
type testSet struct {
	*Set
	members memberList
	failure error // the error with which the set has stopped its node
}

// newTestSet returns a set that replicates all keyspaces and watches the keyspace
// registry. It keeps its own files in dataDir, unless that is "". It must be called in
// a synctest bubble.
func newTestSet(t *testing.T, dataDir string) *testSet {
	t.Helper()
	var background sync.WaitGroup
	t.Cleanup(background.Wait)
	s, now, counter := new(testSet), time.Now(), new(report.Drops)
	log, links, inc := slog.New(slog.NewTextHandler(t.Output(), nil)), peers.NewTable(time.Now, counter), crdt.NewInc(now.UnixMilli(), 1)
	env := &keyspace.Env{
		Name: "n", Inc: inc, Self: peers.PeerID("n", inc), Clock: keyspace.NewClock(0), Owners: keyspace.NewOwners(),
		Waker: links, Closed: func([]crdt.Inc) {}, Doze: keyspace.NewTickScheduler(time.Second), Logger: log,
	}
	env.Owners.Set(inc, keyspace.Owner{Name: "n", State: crdt.OwnerAlive})
	sys, index := system.Open(env, nil, now), NewIndex()
	s.members.add("n")
	seeds, status := peers.NewSeeds(peers.SeedsConfig{}), func() knowledge.Status { return index.Status(holdings.Members) }
	directory := peers.NewDirectory(peers.DirectoryConfig{Name: "n", Mesh: &s.members, Seeds: seeds, Status: status, Links: links, Drops: counter})
	directory.Follow(sys.Members)
	s.Set = New(Config{
		Name: "n", Keyspaces: []string{holdings.Every}, DataDir: dataDir, Started: now,
		Index: index, Env: env, System: sys, Links: links, Drops: counter, Logger: log, Now: time.Now,
		Registry:   system.NewRegistry(sys.Registry, counter, mesh.LatestLevel),
		Directory:  directory,
		Topology:   peers.NewTopology("n", ""),
		Seeds:      seeds,
		Placements: placements.Load(sys.Strong, directory, counter),
		Lifecycle:  Lifecycle{Draining: func() bool { return false }, Fail: func(err error) { s.failure = err }, Go: background.Go},
	})
	if _, err := s.Restore(nil, nil); err != nil {
		t.Fatal(err)
	}
	background.Go(func() { s.WatchRegistry(t.Context()) })
	return s
}

// A memberList stands in for the mesh.
type memberList struct{ list atomic.Pointer[mesh.Snapshot] }

// add lists a live member, whose name must sort last.
func (l *memberList) add(name string) {
	m := mesh.Member{Name: name, Inc: 1, Status: mesh.StatusAlive, Level: mesh.LatestLevel()}
	var members []mesh.Member
	if old := l.list.Load(); old != nil {
		members = slices.Clip(old.Members)
	}
	l.list.Store(&mesh.Snapshot{Members: append(members, m)})
}

func (l *memberList) Snapshot() *mesh.Snapshot      { return l.list.Load() }
func (*memberList) Events() <-chan mesh.MemberEvent { return nil }

// input passes in to the state machine, and returns the error of its effects.
func (s *testSet) input(in holdings.Input) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.apply(time.Now(), in, nil).err
}

func (s *testSet) mustOpen(t *testing.T, name string) {
	t.Helper()
	if _, err := s.Open(name); err != nil {
		t.Fatal(err)
	}
}

// connect adds a peer that announces interest i.
func (s *testSet) connect(i holdings.Interest) *peers.Peer {
	p := peers.NewPeer(&mesh.Link{Peer: mesh.Member{Name: "peer", Inc: 1}})
	s.Exclusive(func() { s.addPeer(p) })
	s.HandleInterest(p, &i)
	return p
}

func (s *testSet) disconnect(p *peers.Peer) { s.Exclusive(func() { s.removePeer(p) }) }

// replicates reports whether the named keyspace is attached to the link of p.
func (s *testSet) replicates(p *peers.Peer, name string) (ok bool) {
	s.Exclusive(func() { _, ok = s.peers[p.ID].attached[name] })
	return ok
}

// A provisional keyspace is not replicated until the keyspace registry has synced. A
// node that has removed the keyspace therefore cannot have seen the provisional writes.
func TestProvisionalKeyspaceIsNotReplicated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestSet(t, "")
		s.mustOpen(t, "ks")
		p := s.connect(holdings.Interest{All: true})
		if s.replicates(p, "ks") {
			t.Error("the provisional keyspace is attached to the link")
		}
		if err := s.input(holdings.CatalogSynced{}); err != nil || !s.replicates(p, "ks") {
			t.Errorf("the keyspace is not attached to the link after the keyspace registry has synced; err: %v", err)
		}
		s.disconnect(p)
	})
}

// If the list of provisional keyspaces cannot be written, they stay provisional. The node
// stops, but can still drop them and remove its links first.
func TestProvisionalFileNotWritable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := newTestSet(t, dir)
		s.mustOpen(t, "ks")
		path := filepath.Join(dir, provisionalFile)
		if err := errors.Join(os.Remove(path), os.MkdirAll(filepath.Join(path, "obstacle"), 0o700)); err != nil {
			t.Fatal(err)
		}
		p := s.connect(holdings.Interest{All: true})
		if err := s.input(holdings.CatalogSynced{}); err == nil || !s.IsProvisional("ks") || s.replicates(p, "ks") {
			t.Errorf("the keyspace was confirmed although the file was not written; err: %v", err)
		}
		if err := s.input(holdings.Release{Name: "ks"}); err != nil || s.Get("ks") != nil {
			t.Errorf("the keyspace was not dropped; err: %v", err)
		}
		s.disconnect(p)
		if !errors.Is(s.failure, report.ErrDataDir) {
			t.Errorf("the node stopped with %v, want %v", s.failure, report.ErrDataDir)
		}
	})
}

// A peer's first interest serves as its directory record until the real one arrives. So
// the peer still counts for acknowledgements if its link fails before that.
func TestInterestOutlivesTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestSet(t, "")
		s.members.add("peer")
		s.disconnect(s.connect(holdings.Interest{Named: []string{"a"}}))
		if m := s.cfg.Directory.View().Member("peer"); !m.CountsForAcks("a") || m.CountsForAcks("b") {
			t.Errorf("got %+v, want a member that counts for keyspace a only", m)
		}
	})
}

package holdings

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// An Input is an event that the driver passes to [State.Step].
type Input interface{ step(*State) }

type (
	// Link reports that a link to a peer was established.
	Link struct{ Peer string }
	// Unlink reports that the link to a peer was closed.
	Unlink struct{ Peer string }
	// PeerInterest reports the keyspaces that a peer has announced. The state takes
	// ownership of Interest.
	PeerInterest struct {
		Peer     string
		Interest *Interest
	}
	// Entry reports a registry entry. The state opens or drops the replica to match it.
	Entry struct {
		Name string
		Life Life
	}
	// Recall reports a registry entry that was read from disk at startup. Unlike
	// [Entry], it opens no replica, because the stored replicas have not all been
	// restored yet.
	Recall struct {
		Name string
		Life Life
	}
	// Ask requests a replica for a local client. It creates the keyspace if it does not
	// exist.
	Ask struct {
		Name      string
		Met       bool // the node has received the keyspace registry from a peer
		persisted bool // set when this input is replayed after PersistProvisional has succeeded
	}
	// Adopt adds a replica that the driver has already opened, for example from disk.
	// It replaces any other replica of the same name. The field Joins is true if the
	// replica needs an initial sync.
	Adopt struct {
		ID    ID
		Joins bool
	}
	// Remove reports that a local client is removing an existing keyspace from the
	// cluster.
	Remove struct{ Name string }
	// Release drops the local replica of a keyspace that continues to exist on other
	// nodes.
	Release struct{ Name string }
	// Disconnect stops replicating a keyspace over all links if On is true, and resumes
	// if it is false.
	Disconnect struct {
		Name string
		On   bool
	}
	// CatalogSynced reports that the keyspace registry has synced with a peer. If this
	// node created keyspaces before that sync, the caller must first pass an [Entry]
	// for each of them to [State.Step].
	CatalogSynced struct {
		persisted bool // set when this input is replayed after PersistProvisional has succeeded
	}
	// Moved reports that a [Move] is done. The field Nothing is true if the keyspace
	// had no writes to move.
	Moved struct {
		From, To ID
		Joins    bool
		Nothing  bool
	}
	// Wish changes the keyspaces that the node is configured to replicate.
	Wish struct{ Wishes Wishes }
	// Stop reports a change in whether the node is stopping. If On is true, the node is
	// shutting down or leaving, so no more replicas are opened. If On is false, the
	// leave was aborted.
	Stop struct{ On bool }
)

func (in Link) step(s *State) {
	p := &peer{id: in.Peer, up: make(map[string]uint64)}
	s.peers[in.Peer] = p
	s.emit(Announce(in))
	for _, r := range inOrder(s.replicas) {
		s.connect(p, r) // connects only system keyspaces; the others wait until the peer announces its keyspaces
	}
}

func (in Unlink) step(s *State) {
	p := s.peers[in.Peer]
	if p == nil {
		return
	}
	delete(s.peers, in.Peer)
	for _, name := range slices.Sorted(maps.Keys(p.up)) {
		s.emit(Down{p.id, s.replicas[name].id})
	}
}

func (in PeerInterest) step(s *State) {
	p := s.peers[in.Peer]
	if p == nil {
		return
	}
	p.interest = in.Interest
	for _, id := range in.Interest.IDs() {
		if !id.inRegistry() {
			continue
		}
		// The peer has a later generation of the keyspace. Switching to it would delete
		// this node's current replica, so a peer's announcement is not enough. Wait
		// until the keyspace registry lists that generation.
		if id.Gen > s.entries[id.Name].Generation {
			s.emit(Refuse{id.Name, Unheard})
			continue
		}
		s.reconcile(id.Name, Life{Generation: id.Gen})
	}
	for _, r := range inOrder(s.replicas) {
		s.connect(p, r)
	}
}

func (in Entry) step(s *State) { s.reconcile(in.Name, in.Life) }

func (in Recall) step(s *State) { s.mergeEntry(in.Name, in.Life) }

func (in Ask) step(s *State) {
	if s.replicas[in.Name] != nil {
		return
	}
	if why := s.refusal(in.Name); why != 0 {
		s.emit(Refuse{in.Name, why})
		return
	}
	// If the keyspace exists, the new replica joins those of other nodes. Otherwise
	// this request creates it.
	l, exists := s.Life(in.Name)
	id := ID{in.Name, l.Generation}
	if !exists && !in.Met && !s.WasEarly(id) {
		provisional := append(slices.Clip(s.provisional), id)
		coldsort.SortFunc(provisional, ID.Compare)
		if !in.persisted {
			in.persisted = true
			s.emit(PersistProvisional{provisional, in})
			return
		}
		s.provisional = provisional
	}
	s.mergeEntry(in.Name, Life{Generation: l.Generation, Mode: l.Mode})
	s.open(id, exists)
}

func (in Adopt) step(s *State) {
	if former := s.replicas[in.ID.Name]; former != nil {
		s.disconnect(former)
	}
	if in.ID.inRegistry() {
		s.mergeEntry(in.ID.Name, Life{Generation: in.ID.Gen})
	}
	s.open(in.ID, in.Joins)
}

func (in Remove) step(s *State) {
	if r := s.replicas[in.Name]; r != nil {
		// A provisional replica (one created before the keyspace registry synced)
		// normally keeps its writes across a removal. This removal was requested here,
		// after those writes, so it must delete them.
		r.provisional = false
	}
	l := s.entries[in.Name]
	s.reconcile(in.Name, Life{Generation: l.Generation + 1, Removed: true, Mode: l.Mode})
}

func (in Release) step(s *State) {
	if r := s.replicas[in.Name]; r != nil {
		s.drop(r, false)
	}
}

func (in Disconnect) step(s *State) {
	r := s.replicas[in.Name]
	if r == nil {
		return
	}
	s.disconnect(r)
	r.disconnected = in.On
	s.advertise(r)
}

func (in CatalogSynced) step(s *State) {
	var confirmed []*replica
	var ids []ID // the IDs of the keyspaces to confirm
	var moves []Effect
	for _, r := range inOrder(s.replicas) {
		if !r.provisional {
			continue
		}
		l := s.entries[r.id.Name]
		if r.id.Gen == l.Generation {
			confirmed, ids = append(confirmed, r), append(ids, r.id)
			continue
		}
		// The keyspace was removed since this replica's ID was assigned, so the
		// replica's writes must move to the keyspace's current ID. Keep the old ID in
		// the list of provisional keyspaces on disk. After a crash, the store may still
		// have the replica under the old ID, and the list then causes the move to be
		// repeated.
		moves = append(moves, Move{r.id, l})
	}
	if len(confirmed) > 0 {
		rest := s.provisionalExcept(ids...)
		if !in.persisted { // persist before peers can see the keyspaces
			in.persisted = true
			s.emit(PersistProvisional{rest, in})
			return
		}
		s.provisional = rest
	}
	s.emit(moves...)
	for _, r := range confirmed {
		r.provisional = false
		s.emit(Confirm{r.id})
		s.advertise(r) // peers may have tried to replicate r while it was provisional; make them start over
	}
}

func (in Moved) step(s *State) {
	r := s.replicas[in.From.Name]
	if r == nil || r.id != in.From {
		return
	}
	r.provisional = false
	if in.Nothing {
		s.reconcile(in.From.Name, s.entries[in.From.Name])
		return
	}
	s.mergeEntry(in.To.Name, Life{Generation: in.To.Gen}) // recreates the keyspace if it was removed
	s.disconnect(r)
	s.open(in.To, in.Joins)
}

func (in Wish) step(s *State) {
	s.wishes = in.Wishes
	s.emit(Announce{})
}

func (in Stop) step(s *State) {
	s.stopping = in.On
	if !in.On {
		for _, name := range slices.Sorted(maps.Keys(s.entries)) { // open the keyspaces that appeared while stopping
			s.reconcile(name, s.entries[name])
		}
	}
}

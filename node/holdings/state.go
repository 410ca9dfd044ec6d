package holdings

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// A State tracks the replicas of one node and the links over which they replicate. It
// performs no I/O, starts no goroutine and reads no clock, so a list of inputs replays
// a run exactly. It is not safe for concurrent use.
type State struct {
	max         int // maximum number of replicas, not counting system keyspaces
	wishes      Wishes
	entries     map[string]Life // the newest known registry entry, by keyspace name
	replicas    map[string]*replica
	provisional []ID // sorted IDs of the keyspaces created before the keyspace registry synced, as last persisted
	peers       map[string]*peer
	epoch       uint64 // the last epoch (instance number) that was given to a replica
	stopping    bool
	effects     []Effect
}

// A replica is the state of one local replica, from when it is opened until it is
// dropped.
type replica struct {
	id           ID
	epoch        uint64 // lets peers distinguish this replica from earlier ones with the same ID
	provisional  bool
	disconnected bool // detached from all links, because the node is about to drop it
}

// A peer is the state of the link to one other node.
type peer struct {
	id       string
	interest *Interest         // nil until the peer's first announcement
	up       map[string]uint64 // keyspaces that replicate over this link: name → epoch (instance number) of the peer's replica
}

// New returns the state of a node that has no replicas yet. The node may open at most
// limit replicas, not counting the system keyspaces. Pass as provisional the list that
// the last [PersistProvisional] effect wrote to disk.
func New(limit int, wishes Wishes, provisional []ID) *State {
	return &State{
		max: limit, wishes: wishes, provisional: coldsort.SortedFunc(slices.Values(provisional), ID.Compare),
		entries: make(map[string]Life), replicas: make(map[string]*replica), peers: make(map[string]*peer),
	}
}

// Step applies an input and returns the effects that the driver must execute.
func (s *State) Step(in Input) []Effect {
	in.step(s)
	effects := s.effects
	s.effects = nil
	return effects
}

// Wishes returns the keyspaces that the node is configured to replicate. The caller
// must not modify the result.
func (s *State) Wishes() Wishes { return s.wishes }

// Life returns the newest known entry for a keyspace in the cluster's list of
// keyspaces, and whether the keyspace exists.
func (s *State) Life(name string) (l Life, exists bool) {
	l, known := s.entries[name]
	return l, known && !l.Removed
}

// IsEarly reports whether the node's replica of the keyspace is provisional: it was
// created before the keyspace registry had synced, and is not replicated yet.
func (s *State) IsEarly(name string) bool {
	r := s.replicas[name]
	return r != nil && r.provisional
}

// WasEarly reports whether id is in the list of the latest [PersistProvisional]. The
// list holds the keyspaces that were created before the keyspace registry had synced.
func (s *State) WasEarly(id ID) bool { return slices.Contains(s.provisional, id) }

// Interest returns the announcement that the node sends to its peers.
func (s *State) Interest() Interest {
	i := Interest{All: s.wishes.All, Without: s.wishes.Without, Named: s.wishes.Names, Held: make(map[ID]uint64)}
	for _, r := range s.replicas {
		switch {
		case IsSystem(r.id.Name):
		case r.disconnected:
			i.Without = with(i.Without, r.id.Name)
		default:
			i.Held[r.id] = r.epoch
		}
	}
	return i
}

func (s *State) emit(e ...Effect) { s.effects = append(s.effects, e...) }

// inOrder returns the values of m sorted by key, so that the order of effects is
// deterministic.
func inOrder[V any](m map[string]V) []V {
	all := make([]V, 0, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		all = append(all, m[key])
	}
	return all
}

// mergeEntry merges a registry entry into the known one, and returns the result.
func (s *State) mergeEntry(name string, entry Life) Life {
	if known, ok := s.entries[name]; ok {
		entry = known.Merge(entry)
	}
	s.entries[name] = entry
	return entry
}

// reconcile merges a registry entry, and then drops or opens the replica to match the
// result.
func (s *State) reconcile(name string, entry Life) {
	known := s.mergeEntry(name, entry)
	r := s.replicas[name]
	if r != nil && r.id.Gen < known.Generation {
		if r.provisional {
			return // keep the writes for now; the CatalogSynced input will move them to the new generation
		}
		s.drop(r, true)
		r = nil
	}
	if r != nil || known.Removed {
		return
	}
	switch why := s.refusal(name); {
	case why == 0:
		s.open(ID{name, known.Generation}, true)
	case why == Full && !s.stopping && s.wishes.Want(name):
		s.emit(Refuse{name, Full})
	}
}

// refusal returns the reason why the node cannot open a replica of the keyspace, or 0
// if it can.
func (s *State) refusal(name string) Reason {
	switch {
	case len(s.replicas)-len(System()) >= s.max:
		return Full
	case s.stopping:
		return Stopping
	case !s.wishes.Want(name):
		return Unwanted
	}
	return 0
}

// open adds a replica and starts to replicate it.
func (s *State) open(id ID, joins bool) {
	r := &replica{id: id, provisional: s.WasEarly(id)}
	s.replicas[id.Name] = r
	s.emit(Open{id, joins, r.provisional})
	s.advertise(r)
}

// advertise gives r a new epoch (instance number), which makes peers restart
// replication with r. It announces the epoch, and then connects r to every peer that
// has the same keyspace.
func (s *State) advertise(r *replica) {
	s.epoch++
	r.epoch = s.epoch
	s.emit(Announce{})
	for _, p := range inOrder(s.peers) {
		s.connect(p, r)
	}
}

// drop removes a replica and stops replicating it.
func (s *State) drop(r *replica, removed bool) {
	if s.WasEarly(r.id) { // remove r from the persisted list too, or a crash could resurrect it
		s.provisional = s.provisionalExcept(r.id)
		s.emit(PersistProvisional{Early: s.provisional})
	}
	delete(s.replicas, r.id.Name)
	s.emit(Drop{r.id, removed})
	s.disconnect(r)
	s.emit(Announce{})
}

// provisionalExcept returns a copy of the list of provisional keyspaces without ids.
func (s *State) provisionalExcept(ids ...ID) []ID {
	return slices.DeleteFunc(slices.Clone(s.provisional), func(id ID) bool { return slices.Contains(ids, id) })
}

// connect starts or stops replicating r over the link to p, depending on whether the
// peer has a replica with the same ID. If the peer has reopened its replica since
// replication started (its epoch has changed), connect restarts the replication.
func (s *State) connect(p *peer, r *replica) {
	if r.provisional || r.disconnected {
		return
	}
	epoch, holds := p.interest.Epoch(r.id)
	up, isUp := p.up[r.id.Name]
	if isUp && (!holds || up != epoch && up != 0) {
		s.down(p, r.id)
		isUp = false
	}
	if holds {
		p.up[r.id.Name] = epoch
		if !isUp {
			s.emit(Up{p.id, r.id})
		}
	}
}

// disconnect stops replicating r over all links.
func (s *State) disconnect(r *replica) {
	for _, p := range inOrder(s.peers) {
		if _, isUp := p.up[r.id.Name]; isUp {
			s.down(p, r.id)
		}
	}
}

func (s *State) down(p *peer, id ID) {
	delete(p.up, id.Name)
	s.emit(Down{p.id, id})
}

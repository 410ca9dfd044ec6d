package holdings

import (
	"maps"
	"slices"
)

// A State is what one node holds, and what runs over its links. It performs no I/O, starts no
// goroutine and reads no clock: a list of inputs replays a run exactly. Not safe for concurrent use.
type State struct {
	max      int // keyspaces of the system left out
	wishes   Wishes
	lives    map[string]Life // newest known, by name
	held     map[string]*holding
	early    []ID // ascending, as they are on disk
	peers    map[string]*peer
	epoch    uint64 // of the last holding
	stopping bool
	effects  []Effect
}

// A holding is one keyspace that the node holds, from its opening until it is dropped.
type holding struct {
	id    ID
	epoch uint64 // tells peers this opening from others of the same keyspace
	early bool
	apart bool // it runs over no link, since the node is about to drop it
}

// A peer is the other end of one link.
type peer struct {
	id     string
	theirs *Interest         // nil: it has told nothing yet
	up     map[string]uint64 // keyspaces that run over the link, with their epochs there
}

// New is the state of a node that holds nothing yet, and at most so many keyspaces besides those
// of the system. The early ones are those that Keep told of last.
func New(most int, wishes Wishes, early []ID) *State {
	return &State{
		max: most, wishes: wishes, early: slices.SortedFunc(slices.Values(early), ID.Compare),
		lives: make(map[string]Life), held: make(map[string]*holding), peers: make(map[string]*peer),
	}
}

// Step takes an input, and gives the effects that it has.
func (s *State) Step(in Input) []Effect {
	in.step(s)
	effects := s.effects
	s.effects = nil
	return effects
}

// Wishes may be read only.
func (s *State) Wishes() Wishes { return s.wishes }

// Life is the newest known one of a keyspace, and whether that exists.
func (s *State) Life(name string) (l Life, exists bool) {
	l, known := s.lives[name]
	return l, known && !l.Removed
}

// IsEarly reports whether the node holds the keyspace, and it is early.
func (s *State) IsEarly(name string) bool {
	h := s.held[name]
	return h != nil && h.early
}

// WasEarly reports whether the keyspace is on disk as an early one.
func (s *State) WasEarly(id ID) bool { return slices.Contains(s.early, id) }

// Interest is what the node tells its peers.
func (s *State) Interest() Interest {
	i := Interest{All: s.wishes.All, Without: s.wishes.Without, Named: s.wishes.Names, Held: make(map[ID]uint64)}
	for _, h := range s.held {
		switch {
		case IsSystem(h.id.Name):
		case h.apart:
			i.Without = with(i.Without, h.id.Name)
		default:
			i.Held[h.id] = h.epoch
		}
	}
	return i
}

func (s *State) emit(e ...Effect) { s.effects = append(s.effects, e...) }

// inOrder are the values of a map by key: the order of effects follows from the inputs alone.
func inOrder[V any](m map[string]V) []V {
	all := make([]V, 0, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		all = append(all, m[key])
	}
	return all
}

// learn takes note of what somebody knows.
func (s *State) learn(name string, told Life) Life {
	if known, ok := s.lives[name]; ok {
		told = known.Merge(told)
	}
	s.lives[name] = told
	return told
}

// follow makes the node hold what the newest known life of a keyspace asks for.
func (s *State) follow(name string, told Life) {
	known := s.learn(name, told)
	h := s.held[name]
	if h != nil && h.id.Gen < known.Generation {
		if h.early {
			return // Meet decides
		}
		s.release(h, true)
		h = nil
	}
	if h != nil || known.Removed {
		return
	}
	switch why := s.refuses(name); {
	case why == 0:
		s.hold(ID{name, known.Generation}, true)
	case why == Full && !s.stopping && s.wishes.Want(name):
		s.emit(Refuse{name, Full})
	}
}

// refuses is why the node cannot begin to hold a keyspace, or 0.
func (s *State) refuses(name string) Reason {
	switch {
	case len(s.held)-len(System()) >= s.max:
		return Full
	case s.stopping:
		return Stopping
	case !s.wishes.Want(name):
		return Unwanted
	}
	return 0
}

// hold begins a holding.
func (s *State) hold(id ID, joins bool) {
	h := &holding{id: id, early: s.WasEarly(id)}
	s.held[id.Name] = h
	s.emit(Open{id, joins, h.early})
	s.offer(h)
}

// offer tells the peers of a new epoch of h, and then runs it over their links.
func (s *State) offer(h *holding) {
	s.epoch++
	h.epoch = s.epoch
	s.emit(Announce{})
	for _, p := range inOrder(s.peers) {
		s.connect(p, h)
	}
}

// release ends a holding.
func (s *State) release(h *holding, removed bool) {
	if s.WasEarly(h.id) { // or it may come back after a crash
		s.early = s.earlyBut(h.id)
		s.emit(Keep{Early: s.early})
	}
	delete(s.held, h.id.Name)
	s.emit(Drop{h.id, removed})
	s.disconnect(h)
	s.emit(Announce{})
}

// earlyBut is the early keyspaces without those that somebody else may know of from now on, or that are dropped.
func (s *State) earlyBut(ids ...ID) []ID {
	return slices.DeleteFunc(slices.Clone(s.early), func(id ID) bool { return slices.Contains(ids, id) })
}

// connect runs h over the link of p, or ends that, as both sides hold it or not.
func (s *State) connect(p *peer, h *holding) {
	if h.early || h.apart {
		return
	}
	epoch, holds := p.theirs.Epoch(h.id)
	up, isUp := p.up[h.id.Name]
	if isUp && (!holds || up != epoch && up != 0) {
		s.down(p, h.id)
		isUp = false
	}
	if holds {
		p.up[h.id.Name] = epoch
		if !isUp {
			s.emit(Up{p.id, h.id})
		}
	}
}

// disconnect ends the replication of h over all links.
func (s *State) disconnect(h *holding) {
	for _, p := range inOrder(s.peers) {
		if _, isUp := p.up[h.id.Name]; isUp {
			s.down(p, h.id)
		}
	}
}

func (s *State) down(p *peer, id ID) {
	delete(p.up, id.Name)
	s.emit(Down{p.id, id})
}

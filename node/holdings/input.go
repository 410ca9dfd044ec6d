package holdings

import (
	"maps"
	"slices"
)

// An Input is something that happened.
type Input interface{ step(*State) }

type (
	// Link: there is a link to a peer.
	Link struct{ Peer string }
	// Unlink: it has ended.
	Unlink struct{ Peer string }
	// Tell: a peer says what it holds. The interest is the state's from then on.
	Tell struct {
		Peer     string
		Interest *Interest
	}
	// Entry: the catalog tells of a life of a keyspace.
	Entry struct {
		Name string
		Life Life
	}
	// Recall: so did the catalog that was on disk, of which not everything is opened yet.
	Recall struct {
		Name string
		Life Life
	}
	// Ask: somebody uses a keyspace here, which comes into being if it does not exist.
	Ask struct {
		Name string
		Met  bool // this node has the catalog from somebody
		kept bool // what Keep asked for was done
	}
	// Take: the node has the keyspace, from its disk or otherwise. It takes the place of another
	// holding of the name.
	Take struct {
		ID    ID
		Joins bool
	}
	// Remove: somebody removes an existing keyspace, at this node.
	Remove struct{ Name string }
	// Release: the node gives up a keyspace that exists elsewhere.
	Release struct{ Name string }
	// Part: a keyspace runs over no link from now on, or does again.
	Part struct {
		Name string
		On   bool
	}
	// Meet: the catalog is here, and all that it says of early keyspaces was told.
	Meet struct {
		kept bool // what Keep asked for was done
	}
	// Moved: what Move asked for was done, or nothing was written to the keyspace.
	Moved struct {
		From, To ID
		Joins    bool
		Nothing  bool
	}
	// Wish: the node is to hold other keyspaces from now on.
	Wish struct{ Wishes Wishes }
	// Stop: the node is about to end, and opens nothing; or it does not end after all.
	Stop struct{ On bool }
)

func (in Link) step(s *State) {
	p := &peer{id: in.Peer, up: make(map[string]uint64)}
	s.peers[in.Peer] = p
	s.emit(Announce(in))
	for _, h := range inOrder(s.held) {
		s.connect(p, h) // those of the system: of others the peer will tell
	}
}

func (in Unlink) step(s *State) {
	p := s.peers[in.Peer]
	if p == nil {
		return
	}
	delete(s.peers, in.Peer)
	for _, name := range slices.Sorted(maps.Keys(p.up)) {
		s.emit(Down{p.id, s.held[name].id})
	}
}

func (in Tell) step(s *State) {
	p := s.peers[in.Peer]
	if p == nil {
		return
	}
	p.theirs = in.Interest
	for _, id := range in.Interest.IDs() {
		if !id.follows() {
			continue
		}
		// A later generation is the catalog's to tell: what is here would be dropped.
		if id.Gen > s.lives[id.Name].Generation {
			s.emit(Refuse{id.Name, Unheard})
			continue
		}
		s.follow(id.Name, Life{Generation: id.Gen})
	}
	for _, h := range inOrder(s.held) {
		s.connect(p, h)
	}
}

func (in Entry) step(s *State) { s.follow(in.Name, in.Life) }

func (in Recall) step(s *State) { s.learn(in.Name, in.Life) }

func (in Ask) step(s *State) {
	if s.held[in.Name] != nil {
		return
	}
	if why := s.refuses(in.Name); why != 0 {
		s.emit(Refuse{in.Name, why})
		return
	}
	// Where the catalog knows of it, others hold it; where it does not, it comes into being here.
	l, exists := s.Life(in.Name)
	id := ID{in.Name, l.Generation}
	if !exists && !in.Met && !s.WasEarly(id) {
		early := append(slices.Clip(s.early), id)
		slices.SortFunc(early, ID.Compare)
		if !in.kept {
			in.kept = true
			s.emit(Keep{early, in})
			return
		}
		s.early = early
	}
	s.learn(in.Name, Life{Generation: l.Generation, Mode: l.Mode})
	s.hold(id, exists)
}

func (in Take) step(s *State) {
	if former := s.held[in.ID.Name]; former != nil {
		s.disconnect(former)
	}
	if in.ID.follows() {
		s.learn(in.ID.Name, Life{Generation: in.ID.Gen})
	}
	s.hold(in.ID, in.Joins)
}

func (in Remove) step(s *State) {
	if h := s.held[in.Name]; h != nil {
		h.early = false // who removes it knows it
	}
	l := s.lives[in.Name]
	s.follow(in.Name, Life{Generation: l.Generation + 1, Removed: true, Mode: l.Mode})
}

func (in Release) step(s *State) {
	if h := s.held[in.Name]; h != nil {
		s.release(h, false)
	}
}

func (in Part) step(s *State) {
	h := s.held[in.Name]
	if h == nil {
		return
	}
	s.disconnect(h)
	h.apart = in.On
	s.offer(h)
}

func (in Meet) step(s *State) {
	var seen []*holding
	var ids []ID // of them
	var moves []Effect
	for _, h := range inOrder(s.held) {
		if !h.early {
			continue
		}
		l := s.lives[h.id.Name]
		if h.id.Gen == l.Generation {
			seen, ids = append(seen, h), append(ids, h.id)
			continue
		}
		moves = append(moves, Move{h.id, l}) // its ID stays on disk: the former life may be there, and a start after a crash is to find it early
	}
	if len(seen) > 0 {
		rest := s.earlyBut(ids...)
		if !in.kept { // before others see them
			in.kept = true
			s.emit(Keep{rest, in})
			return
		}
		s.early = rest
	}
	s.emit(moves...)
	for _, h := range seen {
		h.early = false
		s.emit(Show{h.id})
		s.offer(h) // peers may have linked it, in vain
	}
}

func (in Moved) step(s *State) {
	h := s.held[in.From.Name]
	if h == nil || h.id != in.From {
		return
	}
	h.early = false
	if in.Nothing {
		s.follow(in.From.Name, s.lives[in.From.Name])
		return
	}
	s.learn(in.To.Name, Life{Generation: in.To.Gen}) // it exists again, if it did not
	s.disconnect(h)
	s.hold(in.To, in.Joins)
}

func (in Wish) step(s *State) {
	s.wishes = in.Wishes
	s.emit(Announce{})
}

func (in Stop) step(s *State) {
	s.stopping = in.On
	if !in.On {
		for _, name := range slices.Sorted(maps.Keys(s.lives)) { // what came meanwhile
			s.follow(name, s.lives[name])
		}
	}
}

package machine

import "slices"

// A batch collects the key changes of the command that is running. They are applied to
// state.live and state.past immediately, so that the command reads its own writes. The
// rest of the state is updated by commit.
type batch struct {
	m       *Machine
	changes []*Change
	growth  uint64 // bytes that the batch's puts add to the quota usage
}

// put stores e as the new version of its key, and returns the previous one. It sets the
// revisions, version and timestamp of e. e.Lease must be 0 or exist.
func (b *batch) put(e *Entry) (prev *Entry) {
	e.Create, e.Mod, e.Version = b.m.revision+1, b.m.revision+1, 1
	if prev, _ = b.m.live.Set(e); prev != nil { // e can still be modified, because no reader has seen it
		e.Create, e.Version = prev.Create, prev.Version+1
	}
	b.add(&Change{Prev: prev, Next: e, Revision: e.Mod})
	b.growth += e.cost() + changeCost
	return prev
}

// remove deletes the live entry e, and returns that change.
func (b *batch) remove(e *Entry) *Change {
	b.m.live.Delete(e)
	c := &Change{Prev: e, Revision: b.m.revision + 1}
	b.add(c)
	return c
}

// add appends a change to the batch. It assigns the Seq and timestamp right away,
// because the command may read its own writes.
func (b *batch) add(c *Change) {
	c.Seq, c.Modified = b.m.seq+Seq(len(b.changes))+1, b.m.hlc.Next(b.m.wall)
	if c.Next != nil {
		c.Next.Seq, c.Next.Modified = c.Seq, c.Modified
	}
	if c.Prev != nil {
		b.m.past.Set(c)
	}
	b.changes = append(b.changes, c)
}

// undo rolls back all changes in the batch.
func (b *batch) undo() {
	for _, c := range slices.Backward(b.changes) {
		if c.Prev != nil {
			b.m.past.Delete(c)
			b.m.live.Set(c.Prev)
		} else {
			b.m.live.Delete(c.Next)
		}
	}
	b.changes = nil
}

// commit records the batch's changes as one new revision, and returns them.
func (b *batch) commit() []*Change {
	m := b.m
	if len(b.changes) == 0 {
		return nil
	}
	m.revision++
	m.hlc = m.hlc.Next(m.wall)
	m.seq += Seq(len(b.changes))
	for _, c := range b.changes {
		m.log.Load(c) // Load is a fast append: c sorts last
		m.bytes += c.cost()
		m.history += c.historyCost()
		m.trackExpiry(c)
		if c.Prev != nil && c.Prev.Lease != 0 {
			m.attached.Delete(attachment{c.Prev.Lease, c.Prev.Key})
		}
		if c.Next != nil && c.Next.Lease != 0 {
			m.attached.Set(attachment{c.Next.Lease, c.Next.Key})
		}
	}
	return b.changes
}

// cost returns the bytes that c adds to the quota usage. The entry that it replaced
// still counts until c is compacted.
func (c *Change) cost() uint64 {
	if c.Next == nil {
		return changeCost
	}
	return changeCost + c.Next.cost()
}

// historyCost returns the bytes of quota that compacting c frees.
func (c *Change) historyCost() uint64 {
	if c.Prev == nil {
		return changeCost
	}
	return changeCost + c.Prev.cost()
}

// at returns the version of key at revision rev, or nil. The history of rev must still
// be retained. A rev above the current revision selects the latest version.
func (s *state) at(key string, rev Revision) *Entry {
	if e, ok := s.live.Get(&Entry{Key: key}); ok && e.Mod <= rev {
		return e
	}
	if rev > s.revision {
		return nil
	}
	var found *Entry
	s.past.Descend(&Change{Prev: &Entry{Key: key, Mod: rev}}, func(c *Change) bool {
		if c.Prev.Key == key && c.Revision > rev {
			found = c.Prev
		}
		return false
	})
	return found
}

// scan calls yield for each entry in sp as of revision rev, in key order, until yield
// returns false. rev must not be compacted. A rev above the current revision selects
// the latest entries, including the running command's writes.
func (s *state) scan(sp Span, rev Revision, yield func(*Entry) bool) {
	if sp.isSingleKey() {
		if e := s.at(sp.Key, rev); e != nil {
			yield(e)
		}
		return
	}
	if rev > s.revision {
		s.live.Ascend(&Entry{Key: sp.Key}, func(e *Entry) bool { return sp.belowEnd(e.Key) && yield(e) })
		return
	}
	// A key's version at rev is in either s.live or s.past, so merge the two trees.
	old := s.past.Iter()
	defer old.Release()
	more := old.Seek(&Change{Prev: &Entry{Key: sp.Key}})
	visible := func() *Entry { // peeks at the next entry in s.past that was current at rev
		for ; more && sp.belowEnd(old.Item().Prev.Key); more = old.Next() {
			if c := old.Item(); c.Prev.Mod <= rev && rev < c.Revision {
				return c.Prev
			}
		}
		more = false
		return nil
	}
	stopped := false
	s.live.Ascend(&Entry{Key: sp.Key}, func(e *Entry) bool {
		if !sp.belowEnd(e.Key) {
			return false
		}
		if e.Mod > rev {
			return true
		}
		for p := visible(); p != nil && p.Key < e.Key; p = visible() {
			more = old.Next()
			if !yield(p) {
				stopped = true
				return false
			}
		}
		stopped = !yield(e)
		return !stopped
	})
	for p := visible(); p != nil && !stopped; p = visible() {
		more = old.Next()
		if !yield(p) {
			return
		}
	}
}

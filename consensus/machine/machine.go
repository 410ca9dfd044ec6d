package machine

import "github.com/meshkv/meshkv/crdt"

// A Machine is the state machine of one strong keyspace. It is not safe for concurrent
// use: one owner applies commands, and hands out Views to readers.
type Machine struct {
	state
	view   *View
	viewed uint64        // the value of applied when the last View was made
	wall   int64         // Command.Wall of the command being applied
	caller *Owned        // the client whose command is being applied; nil if there is none
	enc    *crdt.Encoder // reused for encoding recorded results
	// dec and res are reused by every command. As local variables, they would escape to the
	// heap through the methods of Body.
	dec *coder
	res *Result
}

// New returns the state machine of an empty keyspace.
func New() *Machine {
	return &Machine{state: newState(), enc: crdt.NewEncoder(), dec: new(coder), res: new(Result)}
}

// View returns an immutable snapshot of the current state. It is cheap, and returns the
// same View until the next command is applied.
func (m *Machine) View() *View {
	if m.view == nil {
		m.view, m.viewed = m.newView(), m.applied
	}
	return m.view
}

// Apply applies an encoded command. index must be higher than that of all earlier
// commands. The result is the same on every replica, even for malformed input. Apply
// does not retain cmd.
func (m *Machine) Apply(index uint64, cmd []byte) Result {
	if index <= m.applied {
		return Result{Err: ErrApplied, Revision: m.revision}
	}
	m.view = nil
	m.applied = index
	var c Command
	if err := c.decode(m.dec, cmd); err != nil {
		return Result{Err: err, Revision: m.revision}
	}
	if c.Level > m.level {
		return Result{Err: ErrLevel, Revision: m.revision}
	}
	if recorded, answered := m.deduplicate(c.Request); answered {
		return recorded
	}
	expired, ready := m.advanceClock(&c)
	if !ready {
		return Result{Err: ErrClock, Revision: m.revision, Changes: expired}
	}
	m.wall = c.Wall
	res := m.res
	defer func() { *res = Result{} }()
	if c.Body.apply(m, res); expired != nil {
		res.Changes = append(expired, res.Changes...)
	}
	res.Revision = m.revision
	m.record(c.Request, res)
	return *res
}

// Get returns View().Get(key) without the cost of creating a view.
func (m *Machine) Get(key string) *Entry {
	e, _ := m.live.Get(key)
	return m.current(e)
}

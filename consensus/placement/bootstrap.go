package placement

import (
	"fmt"
	"maps"
	"slices"
)

// SystemKeyspace is the name of the strong keyspace that holds the placement table. Its
// Raft group is called the system group.
const SystemKeyspace = "_system"

// A Bootstrap is one server's state in the protocol that creates the system group. It
// performs no I/O and is not safe for concurrent use.
//
// The servers in the bootstrap list exchange [Statement] messages until each knows the
// disk IDs of all the others. Each server then persists a [Promise] of that set of
// names and disks. Once a server knows that all have promised the same set, it starts
// the Raft group with exactly that set as its configuration.
//
// A disk promises only one set, ever, and a set starts only after all its disks have
// promised it. Two sets that share a disk therefore never both start, despite lost or
// delayed messages and restarts. If all servers have the same list, a second set can
// start only after every disk of the first is gone.
//
// The protocol can get stuck if a server loses its disk after another server has
// promised that disk. The servers then report an error.
type Bootstrap struct {
	self    Identity
	list    []string // names of the bootstrap servers, sorted
	promise *Promise // the servers and disks that this server has durably agreed to, or nil
	started bool

	statements map[string]Statement // latest statement of each other listed server
	agreed     map[string]bool      // listed servers known to have made the same promise as this one
	// peerStarted is set once another server has started the system group with the
	// servers and disks that this server agreed to. That proves that all listed servers
	// have agreed to them.
	peerStarted bool
	// unlisted holds the messages of servers that have this server in their bootstrap
	// list, but are not in this server's list. A single such mismatch blocks the
	// bootstrap, so at most maxUnlisted are kept.
	unlisted map[string]Statement
}

// Limits on the state kept about other servers.
const (
	maxUnlisted = 8
	maxList     = 64 // names in the list of a received Statement
)

// A Statement is the message that a bootstrapping server sends periodically to the
// other listed servers: its identity, its bootstrap list and its progress.
type Statement struct {
	Identity
	List    []string `json:"list"` // the sender's bootstrap list, sorted
	Promise *Promise `json:"promise,omitempty"`
	Started bool     `json:"started,omitempty"` // the sender has started the system group
}

// A Decision is the next bootstrap step for a server. At most one of Promise and Start
// is set.
type Decision struct {
	// Promise must be persisted, and only then passed to Bootstrap.Promised. If the
	// write fails, the node must stop, because the contents of the disk are unknown.
	Promise *Promise
	// Start tells the server to start the system group with these voters, and then to
	// call Bootstrap.MarkStarted.
	Start *Promise
	// Waiting lists the servers whose statement or promise is still missing.
	Waiting []string
	// Err, if not nil, explains why the bootstrap cannot proceed until an operator
	// acts.
	Err error
}

// NewBootstrap starts the bootstrap protocol, or resumes it after a restart. The
// argument list holds the configured server names, and the argument stored is the
// persisted promise or nil. The argument started is true if the local log shows that
// the system group has started on this server; the list is then ignored.
//
// The error matches ErrListSize, ErrNotListed, ErrListsDiffer or ErrDamagedPromise.
func NewBootstrap(self Identity, list []string, stored *Promise, started bool) (*Bootstrap, error) {
	list = slices.Sorted(slices.Values(list))
	switch {
	case stored != nil && !stored.valid(self), stored == nil && started:
		return nil, fmt.Errorf("%w: this server's saved bootstrap state is damaged: the stored record of the bootstrap servers is missing or does not include this server, %v", ErrDamagedPromise, self)
	case started:
		list = stored.names()
	case !slices.Contains(list, self.Name):
		return nil, fmt.Errorf("%w: %s, %v", ErrNotListed, self.Name, list)
	}
	if err := checkList(list); err != nil {
		return nil, err
	}
	if stored != nil && !slices.Equal(stored.names(), list) {
		return nil, listError(self.Name, list, self.Name, stored.names())
	}
	return &Bootstrap{
		self: self, list: list, promise: stored, started: started,
		statements: map[string]Statement{}, agreed: map[string]bool{}, unlisted: map[string]Statement{},
	}, nil
}

// Statement returns the message to send to the other servers.
func (b *Bootstrap) Statement() Statement {
	return Statement{Identity: b.self, List: b.list, Promise: b.promise, Started: b.started}
}

// Receive processes a statement from another server, and retains it. Statements may be
// reordered or duplicated. An invalid statement is ignored, and the error matches
// ErrDamagedPromise or ErrListSize.
func (b *Bootstrap) Receive(s Statement) error {
	switch {
	case s.Promise != nil && !s.Promise.valid(s.Identity), s.Promise == nil && s.Started:
		return fmt.Errorf("%w: received from server %s", ErrDamagedPromise, s.Name)
	case len(s.List) > maxList:
		return fmt.Errorf("%w: received from server %s", ErrListSize, s.Name)
	case s.Name == b.self.Name:
		return nil // our own statement, possibly from before this server lost its disk
	case !slices.Contains(b.list, s.Name):
		b.recordUnlisted(s)
		return nil
	}
	b.statements[s.Name] = s
	b.countPromise(s)
	return nil
}

func (b *Bootstrap) recordUnlisted(s Statement) {
	if !slices.Contains(s.List, b.self.Name) {
		delete(b.unlisted, s.Name)
	} else if _, known := b.unlisted[s.Name]; known || len(b.unlisted) < maxUnlisted {
		b.unlisted[s.Name] = s
	}
}

// countPromise records that the sender of s has agreed to the same set of servers and
// disks as this server, if it has. The agreement still counts if the sender later loses
// its disk, because that disk can never have agreed to another set.
func (b *Bootstrap) countPromise(s Statement) {
	if b.promise != nil && s.Promise != nil && s.Promise.Cluster == b.promise.Cluster {
		b.agreed[s.Name] = true
		b.peerStarted = b.peerStarted || s.Started
	}
}

// Promised records that p, taken from a Decision, has been persisted.
func (b *Bootstrap) Promised(p *Promise) {
	b.promise = p
	for _, s := range b.statements {
		b.countPromise(s)
	}
}

// MarkStarted records that this server has started the system group.
func (b *Bootstrap) MarkStarted() { b.started = true }

// Decide returns the next step. The result changes only after a call to Receive, Promised
// or MarkStarted.
func (b *Bootstrap) Decide() Decision {
	switch {
	case b.started:
		return Decision{}
	case b.promise != nil:
		return b.decidePromised()
	}
	if err := b.checkStatements(); err != nil {
		return Decision{Err: err}
	}
	set := []Identity{b.self}
	var waiting []string
	for _, name := range b.others() {
		if s, ok := b.statements[name]; ok {
			set = append(set, s.Identity)
		} else {
			waiting = append(waiting, name)
		}
	}
	if len(waiting) > 0 {
		return Decision{Waiting: waiting}
	}
	return Decision{Promise: newPromise(set)}
}

// decidePromised implements Decide for a server that has already persisted the set of
// servers and disks to bootstrap with.
func (b *Bootstrap) decidePromised() Decision {
	var waiting []string
	for _, name := range b.others() {
		if !b.agreed[name] {
			waiting = append(waiting, name)
		}
	}
	if len(waiting) == 0 || b.peerStarted {
		return Decision{Start: b.promise}
	}
	for _, name := range b.others() {
		s, ok := b.statements[name]
		if !ok {
			continue
		}
		if disk, _ := b.promise.disk(name); s.Disk != disk {
			return Decision{Waiting: waiting, Err: diskError(name, disk, s.Disk)}
		}
		// The peer has agreed to the same servers and disks as this server, so skip the
		// checks below. The check of its disk ID above still matters: if the peer has
		// lost its disk since, the remaining servers can never agree to that set.
		if b.agreed[name] {
			continue
		}
		if !slices.Equal(s.List, b.list) {
			return Decision{Waiting: waiting, Err: b.listError(s)}
		}
		if s.Promise != nil {
			return Decision{Waiting: waiting, Err: promiseError(b.promise.Servers, name, s.Promise.Servers)}
		}
	}
	return Decision{Waiting: waiting}
}

// checkStatements returns an error if the messages received so far show that the
// servers cannot agree. Either a peer has a different bootstrap list, or it has already
// committed to a disk that has since been replaced.
func (b *Bootstrap) checkStatements() error {
	for _, name := range b.others() {
		s, ok := b.statements[name]
		if !ok {
			continue
		}
		if !slices.Equal(s.List, b.list) {
			return b.listError(s)
		}
		if s.Promise == nil {
			continue
		}
		for _, promised := range s.Promise.Servers {
			present := b.statements[promised.Name].Identity
			if promised.Name == b.self.Name {
				present = b.self
			}
			if present.Name != "" && present != promised {
				return diskError(promised.Name, promised.Disk, present.Disk)
			}
		}
	}
	if len(b.unlisted) > 0 {
		return b.listError(b.unlisted[slices.Min(slices.Collect(maps.Keys(b.unlisted)))])
	}
	return nil
}

func (b *Bootstrap) listError(s Statement) error {
	return listError(b.self.Name, b.list, s.Name, s.List)
}

// others returns the bootstrap list without this server.
func (b *Bootstrap) others() []string {
	return slices.DeleteFunc(slices.Clone(b.list), func(name string) bool { return name == b.self.Name })
}

// System returns the initial entry of the system group. It is identical on all servers
// that agreed to p and pass the same voter count. If voters exceeds the number of
// bootstrap servers, the group grows as other servers join.
func (p *Promise) System(voters int) Keyspace {
	k := Keyspace{Name: SystemKeyspace, Gen: 1, Epoch: 1, Voters: max(voters, len(p.Servers))}
	for _, s := range p.Servers {
		k.Initial = append(k.Initial, Server{Name: s.Name, Disk: s.Disk}.Replica())
	}
	return k.withInitialMembers(k.Initial)
}

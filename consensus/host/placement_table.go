package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

const (
	// maxKeyspaces limits the strong keyspaces of a cluster, including removed ones.
	maxKeyspaces = 4096
	// maxUpdateAttempts limits the attempts of an update of the placement table that
	// keeps conflicting with concurrent updates.
	maxUpdateAttempts = 10
	// memberTimeout limits one call to a server, after which the next server is tried.
	memberTimeout = 5 * time.Second
	// createAttempts limits how often Create repeats its request while the new group
	// has no leader.
	createAttempts = 6
)

// A Spec describes a strong keyspace to create.
type Spec struct {
	Name   string `json:"name"`
	Voters int    `json:"voters"` // 1, 3 or 5
	Quota  uint64 `json:"quota,omitempty"`
	// OwnLog gives the keyspace a Raft group of its own. By default, several keyspaces
	// share one group (a shared log).
	OwnLog bool `json:"own_log,omitempty"`
	// Epoch, if not nil, makes the keyspace's revisions continue above a new starting
	// value, as after a restore. StartEpoch sets it.
	Epoch *EpochRequest `json:"epoch,omitempty"`
}

// Create creates a strong keyspace, and returns once its Raft group has a leader. It
// also succeeds if a keyspace that matches s already exists. Errors include
// ErrConflict, ErrNoServer, ErrInvalid and ErrNotReady.
func (h *Host) Create(ctx context.Context, s Spec) (e Entry, err error) {
	// On a busy machine, one attempt may time out before the election ends. Retrying is
	// safe, because it finds the existing keyspace.
	for range createAttempts {
		e, err = changeEntry(ctx, h, callCreate, s)
		if !errors.Is(err, ErrNoQuorum) || h.sleep(ctx, time.Second) != nil {
			break
		}
	}
	if err != nil {
		return e, err
	}
	return e, s.check(&e.Keyspace)
}

// A generation identifies one of the keyspaces that have had a name.
type generation struct {
	Keyspace string `json:"keyspace"`
	Number   uint64 `json:"number"`
}

// Remove permanently removes whichever keyspace has the name when a server executes the request.
// Prefer [RemoveGeneration].
func (h *Host) Remove(ctx context.Context, name string) (Entry, error) {
	return changeEntry(ctx, h, callRemove, name)
}

// RemoveGeneration permanently removes a keyspace, or fails with ErrConflict if a later one has its name. An attempt
// that has timed out may still arrive, after another attempt has succeeded and a client has created the keyspace again.
func RemoveGeneration(ctx context.Context, h *Host, name string, gen uint64) (Entry, error) {
	e, err := tryTableServers(ctx, h, func(ctx context.Context, node string) (Entry, error) {
		e, err := ask[Entry](ctx, h, node, callRemoveGeneration, generation{name, gen})
		if errors.Is(err, ErrInvalid) { // a server of version 0.5 or earlier cannot check the generation
			return ask[Entry](ctx, h, node, callRemove, name)
		}
		return e, err
	})
	if err == nil {
		h.Learn(e)
	}
	return e, err
}

// ReadEntry returns the entry of a keyspace from a linearizable read of the placement table, whereas [Host.Entry]
// may be outdated. The entry may be marked as removed.
func ReadEntry(ctx context.Context, h *Host, name string) (Entry, error) {
	all, err := tryTableServers(ctx, h, func(ctx context.Context, node string) ([]Entry, error) {
		all, err := ask[[]Entry](ctx, h, node, callEntries, nil)
		if isUnknownOutcome(err) { // a read has no effect
			err = fmt.Errorf("%w: server %s did not answer", ErrNotReady, node)
		}
		return all, err
	})
	if err != nil {
		return Entry{}, err
	}
	i := slices.IndexFunc(all, func(e Entry) bool { return e.Keyspace.Name == name })
	if i < 0 {
		return Entry{}, fmt.Errorf("%w: keyspace %s", ErrNotFound, name)
	}
	return h.learnAndMerge(all[i]), nil
}

// changeEntry sends a call that updates one placement entry, and passes the resulting
// entry to Learn.
func changeEntry(ctx context.Context, h *Host, kind calls.Kind, body any) (Entry, error) {
	e, err := askTable[Entry](ctx, h, kind, body)
	if err == nil {
		h.Learn(e)
	}
	return e, err
}

// askTable sends a call to a server that has a replica of the placement table,
// preferring this server. While no such server can serve it, askTable retries with
// backoff until ctx is done.
func askTable[T any](ctx context.Context, h *Host, kind calls.Kind, body any) (T, error) {
	return tryTableServers(ctx, h, func(ctx context.Context, node string) (T, error) { return ask[T](ctx, h, node, kind, body) })
}

// tryTableServers is like askTable, but calls try for each attempt.
func tryTableServers[T any](ctx context.Context, h *Host, try func(ctx context.Context, node string) (T, error)) (answer T, err error) {
	maybeApplied := false // an earlier attempt may have taken effect
	var delay time.Duration
	for {
		err = ErrNotReady
		for _, node := range h.systemServers() {
			attempt, cancel := context.WithTimeout(ctx, memberTimeout)
			answer, err = try(attempt, node)
			cancel()
			switch {
			case err == nil:
				return answer, nil
			// An earlier attempt may have caused this error. For example, a retried
			// removal fails with "not found".
			case !isRetryable(err) && maybeApplied:
				return answer, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, err)
			case !isRetryable(err):
				return answer, err
			}
			maybeApplied = maybeApplied || isUnknownOutcome(err)
		}
		delay = backoff.Next(delay, 20*time.Millisecond, 500*time.Millisecond)
		if perr := h.sleep(ctx, delay); perr != nil {
			switch {
			case maybeApplied && !isUnknownOutcome(err):
				err = fmt.Errorf("%w: %w", group.ErrUnknownOutcome, err)
			case !maybeApplied && errors.Is(err, calls.ErrNotSent): // the last of many attempts explains little
				h.log.Debug("failed to reach the placement table", "err", err)
				err = ErrNotReady
			case !maybeApplied && !errors.Is(err, ErrNotReady):
				err = fmt.Errorf("%w: %w", ErrNotReady, err)
			}
			if stuck := h.Stuck(); stuck != nil {
				err = fmt.Errorf("%w: %w", err, stuck)
			}
			return answer, fmt.Errorf("%w: %w", err, perr)
		}
	}
}

// systemServers returns the servers that have a replica of the placement table, in the
// order to try them: this server first if its replica is running, and dead servers last.
func (h *Host) systemServers() (nodes []string) {
	e, ok := h.Entry(System)
	if !ok {
		return nil
	}
	for _, m := range e.Keyspace.Members {
		if m.Server == h.cfg.Name {
			if _, ok := h.Replica(System); ok {
				nodes = slices.Insert(nodes, 0, m.Server)
			}
			continue
		}
		nodes = append(nodes, m.Server)
	}
	coldsort.SortStableFunc(nodes, func(a, b string) int { return h.deadRank(a) - h.deadRank(b) })
	return nodes
}

// deadRank is a sort key: 1 if membership considers node dead, and 0 otherwise.
func (h *Host) deadRank(node string) int {
	if alive, _ := h.cfg.Alive(node); alive {
		return 0
	}
	return 1
}

// tableReplica returns this server's replica of the placement table, or ErrNotReady if
// it has none.
func (h *Host) tableReplica() (*replica.Replica, error) {
	r, ok := h.Replica(System)
	if !ok {
		return nil, fmt.Errorf("%w: server %s has no replica of the placement table", ErrNotReady, h.cfg.Name)
	}
	return r, nil
}

// readTable returns the local replica of the placement table and a linearizable view of it.
func (h *Host) readTable(ctx context.Context) (*replica.Replica, *machine.View, error) {
	r, err := h.tableReplica()
	if err != nil {
		return nil, nil, err
	}
	v, err := r.Read(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	return r, v, nil
}

// updateEntry performs a read-modify-write of the named keyspace's placement entry, and
// retries on conflict. The function change receives the current entry, and a flag that
// is false if there is none. It returns the new entry. If the new entry equals the
// current one, nothing is written.
func (h *Host) updateEntry(ctx context.Context, name string, change func(v *machine.View, old Entry, existed bool) (placement.Keyspace, error)) (Entry, error) {
	for range maxUpdateAttempts {
		r, v, err := h.readTable(ctx)
		if err != nil {
			return Entry{}, err
		}
		old, existed, err := h.entryAt(v, name)
		if err != nil {
			return Entry{}, err
		}
		next, err := change(v, old, existed)
		if err != nil {
			return Entry{}, err
		}
		if existed && sameEntry(next, old.Keyspace) {
			return old, nil
		}
		e, ok, err := h.writeEntry(ctx, r, next, old.Revision)
		if err != nil || ok {
			return e, err
		}
	}
	return Entry{}, fmt.Errorf("%w: too many concurrent updates of keyspace %s; try again", ErrBusy, name)
}

func sameEntry(a, b placement.Keyspace) bool {
	x, errX := json.Marshal(a.WithoutLog())
	y, errY := json.Marshal(b.WithoutLog())
	return errX == nil && errY == nil && string(x) == string(y)
}

// writeEntry stores k in the placement table if k's entry still has the given revision, and
// passes the result to Learn. It returns false if the entry has changed since.
func (h *Host) writeEntry(ctx context.Context, r *replica.Replica, k placement.Keyspace, revision uint64) (Entry, bool, error) {
	written, err := compareAndPut(ctx, r, keyspacesPrefix+k.Name, k.WithoutLog(), revision)
	if err != nil || written == 0 {
		return Entry{}, false, err
	}
	failpoint.Hit("host.placement.after-write")
	e := Entry{Revision: written, Cluster: h.identity.get().Cluster, Keyspace: k}
	h.Learn(e)
	return e, true, nil
}

// compareAndPut stores value as JSON under a key of the placement table, if the key's
// mod revision equals revision (0 means that the key is absent). It returns the new
// revision, or 0 if the comparison failed.
func compareAndPut(ctx context.Context, r *replica.Replica, key string, value any, revision uint64) (uint64, error) {
	b, err := json.Marshal(value)
	if err != nil {
		return 0, err
	}
	d, err := r.Do(ctx, &machine.Txn{
		Compares: []machine.Compare{{Span: machine.Span{Key: key}, Target: machine.TargetMod, Relation: machine.Equal, Number: revision}},
		Then:     []machine.Op{&machine.Put{Key: key, Value: b}},
	}, machine.Request{})
	if err == nil {
		err = d.Err
	}
	if errors.Is(err, group.ErrNotApplied) {
		err = fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	if err != nil || !d.Txn.Succeeded {
		return 0, err
	}
	return uint64(d.Revision), nil
}

func (h *Host) create(ctx context.Context, s Spec) (Entry, error) {
	if s.Voters == 0 {
		s.Voters = placement.DefaultVoters
	}
	log, err := h.logFor(ctx, s)
	if err != nil {
		return Entry{}, err
	}
	e, err := h.updateEntry(ctx, s.Name, func(v *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		if existed && !old.Keyspace.Removed {
			return old.Keyspace, nil
		}
		all, err := h.entriesOf(v)
		if err != nil {
			return placement.Keyspace{}, err
		}
		if len(all) >= maxKeyspaces && !existed {
			return placement.Keyspace{}, fmt.Errorf("%w: the cluster has reached the limit of %d strong keyspaces", ErrConflict, len(all))
		}
		servers, err := h.candidates(v)
		if err != nil {
			return placement.Keyspace{}, err
		}
		// The generation number distinguishes keyspaces that have had the same name,
		// and must never repeat. A disaster recovery may have made the placement table
		// forget a generation whose data other nodes still hold. So also check the
		// entry that this server has cached.
		known, _ := h.Entry(s.Name)
		k := placement.Keyspace{Name: s.Name, Gen: max(old.Keyspace.Gen, known.Keyspace.Gen) + 1, Voters: s.Voters, Quota: s.Quota}
		if k.Gen > 1 { // the name was used before: skip ahead, so that the old keyspace's revisions and fencing tokens are not reissued
			if log, ok, err := h.entryAt(v, old.Keyspace.Log); err != nil {
				return placement.Keyspace{}, err
			} else if ok {
				old = old.withLog(log)
			}
			k.Epoch = max(old.Keyspace.Epoch, known.Keyspace.Epoch) + 1
		}
		if k.Floor, err = h.floorFor(s, old.Keyspace, known.Keyspace); err != nil {
			return placement.Keyspace{}, err
		}
		if log != "" {
			k.Log = log
			return k, nil
		}
		return place(k, servers)
	})
	if err != nil {
		return Entry{}, err
	}
	e = h.learnAndMerge(e)
	return e, h.awaitLeader(ctx, e)
}

// place calls placement.Place and converts its errors to those of this package.
func place(k placement.Keyspace, servers []placement.Server) (placement.Keyspace, error) {
	k, err := placement.Place(k, servers)
	switch {
	case errors.Is(err, placement.ErrVoters):
		err = fmt.Errorf("%w: %w", ErrInvalid, err)
	case errors.Is(err, placement.ErrNoServer):
		err = fmt.Errorf("%w: strong keyspaces are stored on servers; start a node with --server", ErrNoServer)
	}
	return k, err
}

// candidates returns the servers that are registered in the placement table and alive.
// Just after the bootstrap, some of the servers that replicate the table may not have
// registered yet. The list would then be incomplete, so candidates returns ErrNotReady.
func (h *Host) candidates(v *machine.View) ([]placement.Server, error) {
	servers, err := serversOf(v)
	if err != nil {
		return nil, err
	}
	e, _ := h.Entry(System)
	for _, m := range e.Keyspace.Members {
		registered := slices.ContainsFunc(servers, func(s placement.Server) bool { return s.Name == m.Server })
		if alive, _ := h.cfg.Alive(m.Server); alive && !registered {
			return nil, fmt.Errorf("%w: server %s has not registered yet with the other servers; try again shortly", ErrNotReady, m.Server)
		}
	}
	return slices.DeleteFunc(servers, func(s placement.Server) bool {
		alive, _ := h.cfg.Alive(s.Name)
		return !alive
	}), nil
}

// awaitLeader waits until the Raft group of e has a leader.
func (h *Host) awaitLeader(ctx context.Context, e Entry) error {
	// The members would also learn of the entry from the placement leader, but sending it
	// directly is faster.
	h.sendToMembers(ctx, e)
	var delay time.Duration
	for {
		attempt, cancel := context.WithTimeout(ctx, memberTimeout)
		_, err := h.fetchObservation(attempt, e)
		cancel()
		if err == nil {
			return nil
		}
		delay = backoff.Next(delay, 5*time.Millisecond, 200*time.Millisecond)
		if h.sleep(ctx, delay) != nil {
			return fmt.Errorf("%w: keyspace %s exists, but its Raft group has no leader yet: %w", ErrNoQuorum, e.Keyspace.Name, err)
		}
	}
}

// removeKeyspace marks a keyspace as removed. If gen is not nil, the keyspace must have that generation.
func (h *Host) removeKeyspace(ctx context.Context, name string, gen *uint64) (Entry, error) {
	if strings.HasPrefix(name, "_") {
		return Entry{}, fmt.Errorf("%w: %s is a system keyspace and cannot be removed", ErrInvalid, name)
	}
	e, err := h.updateEntry(ctx, name, func(_ *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		if !existed || old.Keyspace.Removed {
			return placement.Keyspace{}, fmt.Errorf("%w: keyspace %s", ErrNotFound, name)
		}
		k := old.Keyspace
		if gen != nil && *gen != k.Gen {
			return k, fmt.Errorf("%w: keyspace %s was removed and created again meanwhile; repeat the request to remove the new one", ErrConflict, name)
		}
		k.Removed, k.Change = true, nil
		return k, nil
	})
	if err != nil {
		return Entry{}, err
	}
	e = h.learnAndMerge(e)
	h.sendToMembers(ctx, e)
	return e, nil
}

// A voterChange is a request to add or remove one voter.
type voterChange struct {
	Keyspace string `json:"keyspace"`
	Server   string `json:"server"`
	Remove   bool   `json:"remove,omitempty"`
}

// AddVoter starts making server a voter of a keyspace. If another membership change is
// in progress, it waits for that first. The change continues after AddVoter returns;
// see [Host.AwaitVoter].
func (h *Host) AddVoter(ctx context.Context, keyspace, server string) (Entry, error) {
	return h.requestVoterChange(ctx, voterChange{Keyspace: keyspace, Server: server})
}

// RemoveVoter is like [Host.AddVoter], but starts removing server from the voters.
func (h *Host) RemoveVoter(ctx context.Context, keyspace, server string) (Entry, error) {
	return h.requestVoterChange(ctx, voterChange{Keyspace: keyspace, Server: server, Remove: true})
}

func (h *Host) requestVoterChange(ctx context.Context, c voterChange) (Entry, error) {
	for {
		c.Keyspace = h.logOf(c.Keyspace)
		e, err := changeEntry(ctx, h, callVoter, c)
		if !errors.Is(err, ErrBusy) {
			return e, err
		}
		if h.sleep(ctx, awaitPollInterval) != nil {
			return e, err
		}
	}
}

func (h *Host) changeVoter(ctx context.Context, c voterChange) (Entry, error) {
	return h.updateEntry(ctx, c.Keyspace, func(v *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		if !existed || old.Keyspace.Removed {
			return placement.Keyspace{}, fmt.Errorf("%w: keyspace %s", ErrNotFound, c.Keyspace)
		}
		if old.Keyspace.Log != "" {
			return placement.Keyspace{}, fmt.Errorf("%w: the request is outdated: its sender does not know yet that keyspace %s shares its Raft group with other keyspaces; try again shortly", ErrBusy, c.Keyspace)
		}
		servers, err := serversOf(v)
		if err != nil {
			return placement.Keyspace{}, err
		}
		apply := placement.AddVoter
		if c.Remove {
			apply = placement.RemoveVoter
		}
		k, err := apply(old.Keyspace, c.Server, servers)
		switch {
		case errors.Is(err, placement.ErrUnknownServer):
			err = fmt.Errorf("%w: %w", ErrNotFound, err)
		case errors.Is(err, placement.ErrBusy):
			err = fmt.Errorf("%w: %w", ErrBusy, err)
		case err != nil:
			err = fmt.Errorf("%w: %w", ErrConflict, err)
		}
		return k, err
	})
}

// sendToMembers sends e to the current and future members of its group. It is best
// effort, and takes at most a second.
func (h *Host) sendToMembers(ctx context.Context, e Entry) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	members := slices.Clone(e.Keyspace.Members)
	if e.Keyspace.Change != nil {
		members = append(members, e.Keyspace.Change.Add...)
	}
	for _, m := range members {
		if m.Server != h.cfg.Name {
			ask[any](ctx, h, m.Server, callLearn, e) // a server that misses this learns the entry by gossip
		}
	}
}

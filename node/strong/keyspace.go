package strong

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/reservation"
	"github.com/meshkv/meshkv/node/internal/strongwrite"
)

// A Space is a strong keyspace at a node that has a replica of it. It implements
// client.Keyspace and, for its keyspace, the calls of client.StrongCaller.
type Space struct {
	name  string
	r     *replica.Replica
	level func(nodes ...string) int
	// reserved is nil if no keyspace has had the name before; see SetReservations.
	reserved reservation.Source
	retired  func() uint64 // see SetRetired; may be nil
	pools    poolLocks
}

var _ client.Keyspace = (*Space)(nil)

// New returns the named keyspace, served from the Raft replica r. The function level
// must return the highest protocol version that all members of the cluster support, or
// 0 if it does not know the version of one of the nodes passed to it.
func New(name string, r *replica.Replica, level func(nodes ...string) int) *Space {
	return &Space{name: name, r: r, level: level}
}

// Name implements client.Keyspace.
func (s *Space) Name() string { return s.name }

// Put implements client.Keyspace.
func (s *Space) Put(ctx context.Context, key string, value []byte, o *client.PutOptions) (client.Version, error) {
	if err := cmp.Or(o.Check(client.ModeStrong), CheckValue(value, s.level)); err != nil {
		return client.Version{}, err
	}
	r, err := strongwrite.Do(ctx, s.Call, &client.Call{Op: client.OpPut, Key: key, Value: value, Put: o}, strongwrite.Options{})
	return r.Version, err
}

// Delete implements client.Keyspace.
func (s *Space) Delete(ctx context.Context, key string, o *client.DeleteOptions) (client.Deletion, error) {
	r, err := strongwrite.Do(ctx, s.Call, &client.Call{Op: client.OpDelete, Key: key, Delete: o}, strongwrite.Options{})
	return client.Deletion{Deleted: r.Deleted, Version: r.Version}, err
}

// do applies a command through Raft and converts its error.
//
// The command may use a feature that the keyspace has not enabled yet. If all members
// support that feature, do enables it (it raises the keyspace's feature level), and retries
// the command.
func (s *Space) do(ctx context.Context, body machine.Body, q machine.Request) (replica.Done, error) {
	if err := ctx.Err(); err != nil { // otherwise the command might still be proposed
		return replica.Done{}, callError(ctx, err)
	}
	d, err := s.r.Do(ctx, body, q)
	if errors.Is(err, machine.ErrLevel) {
		level := uint64(machine.MaxLevel)
		if needed := new(machine.LevelError); errors.As(err, &needed) && needed.Level >= machine.ProgramLevel {
			level = needed.Level
		}
		switch {
		case s.mayRaise(level):
			if err := s.raise(ctx, level); err != nil {
				return d, err
			}
			d, err = s.r.Do(ctx, body, q)
		case level == machine.ProgramLevel:
			return d, errNotUpgraded
		case level == machine.FenceLevel:
			return d, fmt.Errorf("%w: Consul prefixes in eventual keyspaces", client.ErrNotUpgraded)
		}
	}
	if err == nil {
		err = d.Err
	}
	return d, callError(ctx, err)
}

// mayRaise reports whether it is safe to raise the keyspace's feature level to
// machine.MaxLevel or a higher one. All members must support that level. The version
// of every node with a replica must also be known, because a replica stops if it does not
// support the level.
func (s *Space) mayRaise(level uint64) bool {
	needed := protocol.StrongLimits
	switch level {
	case machine.ProgramLevel:
		needed = protocol.Programs
	case machine.FenceLevel:
		needed = protocol.ConsulPrefixes
	}
	nodes := s.r.Nodes()
	return len(nodes) > 0 && s.level(nodes...) >= needed
}

// raise raises the keyspace's feature level, and waits until this replica has applied that.
// The error never matches client.ErrUnknownOutcome, because the caller's own command has not
// been proposed.
func (s *Space) raise(ctx context.Context, level uint64) error {
	d, err := s.r.Do(ctx, &machine.Raise{Level: level}, machine.Request{})
	if err == nil {
		_, err = s.r.ViewAt(ctx, d.Index)
	}
	if errors.Is(err, group.ErrUnknownOutcome) {
		return fmt.Errorf("%w: cannot enable the features that the call needs: %v", client.ErrNoQuorum, err)
	}
	return clientError(err)
}

// view returns the state to read from. It is linearizable unless local is set.
func (s *Space) view(ctx context.Context, local bool) (*machine.View, error) {
	read := s.r.Read
	if local {
		read = s.r.LocalView
	} else if err := ctx.Err(); err != nil {
		return nil, callError(ctx, err)
	}
	v, err := read(ctx)
	return v, callError(ctx, err)
}

// Snapshot returns a linearizable view of the keyspace, with its history.
func (s *Space) Snapshot(ctx context.Context) (*machine.View, error) { return s.view(ctx, false) }

// Get implements client.Keyspace.
func (s *Space) Get(ctx context.Context, key string, o *client.GetOptions) (client.Entry, error) {
	if err := client.CheckKey(key); err != nil {
		return client.Entry{}, err
	}
	if err := o.Check(client.ModeStrong); err != nil {
		return client.Entry{}, err
	}
	opts := *cmp.Or(o, &client.GetOptions{})
	if opts.Local && opts.Linearizable {
		return client.Entry{}, fmt.Errorf("%w: a read cannot be both local and linearizable", client.ErrBadRequest)
	}
	// If the read has a consistency token, make it linearizable. A linearizable read
	// sees all committed writes, so it satisfies any token.
	view, err := s.view(ctx, opts.Local && opts.After == "")
	if err != nil {
		return client.Entry{}, err
	}
	e := view.Get(key)
	if opts.Revision != 0 {
		res, err := view.Range(&machine.Get{Span: machine.Span{Key: key}, Revision: machine.Revision(opts.Revision)})
		if err != nil {
			return client.Entry{}, clientError(err)
		}
		if e = nil; len(res.Entries) > 0 {
			e = res.Entries[0]
		}
	}
	if e == nil {
		return client.Entry{}, client.ErrNotFound
	}
	return entryOf(e), nil
}

// ReadKeys takes one linearizable view, and returns a function that is like Get without
// options, but reads from that view.
func (s *Space) ReadKeys(ctx context.Context) (get func(key string) (client.Entry, error), err error) {
	view, err := s.view(ctx, false)
	if err != nil {
		return nil, err
	}
	return func(key string) (client.Entry, error) {
		if err := client.CheckKey(key); err != nil {
			return client.Entry{}, err
		}
		if e := view.Get(key); e != nil {
			return entryOf(e), nil
		}
		return client.Entry{}, client.ErrNotFound
	}, nil
}

// listPage is how many entries are read from the state machine at a time.
const listPage = 512

// List implements client.Keyspace. All entries come from one revision.
func (s *Space) List(ctx context.Context, prefix string, o *client.ListOptions) iter.Seq2[client.Entry, error] {
	opts := *cmp.Or(o, &client.ListOptions{})
	return func(yield func(client.Entry, error) bool) {
		if err := o.Check(client.ModeStrong); err != nil {
			yield(client.Entry{}, err)
			return
		}
		view, err := s.view(ctx, opts.Local && opts.Seen == "")
		if err != nil {
			yield(client.Entry{}, err)
			return
		}
		if opts.At != nil {
			if *opts.At = opts.Revision; opts.Revision == 0 {
				*opts.At = uint64(view.Status().Revision)
			}
		}
		get := machine.Get{Span: machine.Prefix(prefix), Revision: machine.Revision(opts.Revision), KeysOnly: opts.KeysOnly}
		if opts.After >= get.Span.Key && opts.After != "" {
			get.Span.Key = opts.After + "\x00"
		}
		if get.Span.End != "\x00" && get.Span.Key >= get.Span.End {
			return
		}
		for e, err := range scan(view, get, opts.Limit) {
			if err == nil && ctx.Err() != nil {
				err = clientError(context.Cause(ctx))
			}
			if err != nil {
				yield(client.Entry{}, err)
				return
			}
			if !yield(entryOf(e), nil) {
				return
			}
		}
	}
}

// scan yields the entries that match the given request, reading page by page. A nonzero
// limit bounds their number. It stops after the first error.
func scan(view *machine.View, get machine.Get, limit int) iter.Seq2[*machine.Entry, error] {
	return func(yield func(*machine.Entry, error) bool) {
		for left := limit; ; {
			if get.Limit = listPage; limit > 0 {
				get.Limit = uint64(min(left, listPage))
			}
			page, err := view.Range(&get)
			if err != nil {
				yield(nil, clientError(err))
				return
			}
			for _, e := range page.Entries {
				if !yield(e, nil) {
					return
				}
			}
			if left -= len(page.Entries); !page.More || limit > 0 && left <= 0 {
				return
			}
			get.Span.Key = page.Entries[len(page.Entries)-1].Key + "\x00"
		}
	}
}

// Info implements client.Keyspace.
func (s *Space) Info(context.Context) (client.KeyspaceInfo, error) {
	outdated := s.Replaying() || s.r.Group().Leader().ID == ""
	st := s.r.View().Status()
	return client.KeyspaceInfo{Name: s.name, Mode: "strong", Keys: st.Keys, Cells: st.Keys, Bytes: int64(st.Bytes), SizeUnknown: outdated}, nil
}

// Digest implements client.Keyspace. The digest covers the whole state, including the
// history.
func (s *Space) Digest(context.Context) (client.Digest, error) {
	v := s.r.View()
	st := v.Status()
	return client.Digest{
		Keyspace: s.name, Digest: fmt.Sprintf("%016x", v.Digest()), Clock: fmt.Sprintf("%016x", st.Applied), Entries: st.Keys,
	}, nil
}

// grant creates a lease.
func (s *Space) grant(ctx context.Context, c *client.StrongCall, q machine.Request) (machine.LeaseID, error) {
	switch {
	case c.TTL < machine.MinTTL || c.TTL > machine.MaxLongTTL:
		return 0, fmt.Errorf("%w: the TTL of a session must be from 1s to %s, got %dms", client.ErrBadRequest, client.MaxLeaseTTL, c.TTL)
	case c.Spec.LockDelay < 0 || c.Spec.LockDelay > machine.MaxTTL:
		return 0, fmt.Errorf("%w: lock delay must be from 0 to 24h", client.ErrBadRequest)
	case len(c.Spec.Info) > machine.MaxLeaseInfo:
		return 0, fmt.Errorf("%w: the description of a session must be at most %d bytes, got %d", client.ErrTooLarge, machine.MaxLeaseInfo, len(c.Spec.Info))
	}
	// Below that level, a wiped cluster would generate the same lease IDs again, and the
	// old holders could renew the leases of new ones.
	if s.r.Status().Level < machine.ProgramLevel && s.level() >= ProgramProtocol {
		view, err := s.view(ctx, false) // a replica that has just started knows neither the level nor its peers
		if err == nil && view.Status().Level < machine.ProgramLevel && s.mayRaise(machine.ProgramLevel) {
			err = s.raise(ctx, machine.ProgramLevel)
		}
		if err != nil {
			return 0, err
		}
	}
	options := machine.LeaseOptions{Release: c.Spec.Release, LockDelay: uint64(c.Spec.LockDelay), Info: c.Spec.Info}
	d, err := s.do(ctx, owned(c, &machine.Grant{TTL: uint64(c.TTL), ID: machine.LeaseID(c.Session), Options: options}), q)
	return d.Lease, err
}

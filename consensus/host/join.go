package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// statementEvery is how often a bootstrapping server sends its state (a
	// placement.Statement) to the other bootstrap servers.
	statementEvery = 200 * time.Millisecond
	// registerEvery is the delay between two attempts to register in the placement table.
	registerEvery = time.Second
	// reregisterEvery is how often a registered server repeats its registration.
	reregisterEvery = time.Minute
	// problemLogInterval is the minimum time between two log records about a persistent
	// problem.
	problemLogInterval = 10 * time.Second
	// tableSearchTimeout is how long a server without a bootstrap list looks for a
	// placement table before Stuck reports an error.
	tableSearchTimeout = 10 * time.Second
)

// A bootstrapState is this server's progress in creating or joining the placement table.
type bootstrapState struct {
	proposal atomic.Pointer[proposal] // nil without Config.Expect

	mu   sync.Mutex // protects the fields below
	core *placement.Bootstrap
	err  error // returned by Host.Stuck
}

var errNoPlacementTable = &problem.Error{Problem: problem.Problem{
	Code:  problem.NoPlacementTable,
	Cause: "this server has not found the placement table, which lists the servers and strong keyspaces",
	Fix:   "Check that it can reach the other servers. If no server was ever started with --bootstrap-servers NAME,..., choose 1, 3 or 5 servers and restart each with that flag, listing the same names",
}}

func (s *bootstrapState) setErr(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

// Stuck returns the reason why this server cannot create or join the placement table
// without an operator's help, or nil.
func (h *Host) Stuck() error {
	h.boot.mu.Lock()
	defer h.boot.mu.Unlock()
	return h.boot.err
}

// join creates or discovers the placement table, and then keeps this server registered
// in it.
func (h *Host) join() {
	returned := h.identity.get().Leaving
	if returned {
		h.leave.CompareAndSwap(leaveNone, leaveAborted)
	}
	if len(h.cfg.Bootstrap) > 0 && h.awaitDiscovery() {
		if err := h.bootstrap(); err != nil {
			if h.ctx.Err() == nil {
				h.log.Error("cannot bootstrap the placement table of strong keyspaces", "err", err)
				h.boot.setErr(err)
			}
		}
	}
	known := func() bool { _, ok := h.entries[System]; return ok }
	if h.cfg.Expect > 0 {
		h.bootstrapExpected()
	} else if len(h.cfg.Bootstrap) == 0 {
		soon, cancel := context.WithTimeout(h.ctx, tableSearchTimeout)
		if h.await(soon, known) != nil {
			h.boot.setErr(errNoPlacementTable)
		}
		cancel()
	}
	if h.await(h.ctx, known) != nil {
		return
	}
	h.boot.mu.Lock()
	h.boot.core, h.boot.err = nil, nil
	h.boot.mu.Unlock()
	h.keepRegistered(returned)
}

// ErrDiscovering is returned by Config.MayBootstrap while the node is still looking for
// an existing cluster, a wait that needs no operator. Any other error from MayBootstrap
// is reported by Host.Stuck.
var ErrDiscovering = errors.New("still looking for an existing cluster")

// awaitDiscovery waits until Config.MayBootstrap allows this server to bootstrap. It
// returns false if the server learns of a placement table first, or is closed.
func (h *Host) awaitDiscovery() bool {
	// A server that has already agreed to bootstrap need not wait again. It passed this
	// wait before it was restarted.
	promised := len(h.identity.get().Bootstrap) > 0
	for {
		var err error
		if h.cfg.MayBootstrap != nil && !promised {
			// Call MayBootstrap before h.Entry, because MayBootstrap may pass placement
			// entries to Learn.
			err = h.cfg.MayBootstrap()
		}
		if _, exists := h.Entry(System); exists {
			return false
		}
		if errors.Is(err, ErrDiscovering) {
			h.boot.setErr(nil)
		} else {
			h.boot.setErr(err)
		}
		if err == nil {
			return true
		}
		if h.sleep(h.ctx, statementEvery) != nil {
			return false
		}
	}
}

// keepRegistered registers this server in the placement table, and repeats that
// periodically. The record can be lost in a disaster recovery, or overwritten by
// another process that used the same name.
//
// The argument returned is true if the server restarted while it was leaving the
// cluster. In that case keepRegistered also clears the server's draining mark.
func (h *Host) keepRegistered(returned bool) {
	self := h.identity.server(h.cfg.Zone)
	registered := false
	var lastLogged time.Time
	for {
		e, _ := h.Entry(System)
		ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
		_, err := askTable[any](ctx, h, callRegister, self)
		if err == nil && returned {
			err = h.undoLeave(ctx)
			returned = err != nil
		}
		cancel()
		if errors.Is(err, ErrReplaced) {
			h.retire()
			return
		}
		refused := errors.Is(err, ErrConflict)
		if refused {
			h.boot.setErr(err)
		} else {
			h.boot.setErr(nil)
		}
		switch {
		case err == nil:
			if !registered {
				registered = true
				h.log.Info("server registered", "disk", self.Disk)
			}
			ctx, cancel := context.WithTimeout(h.ctx, reregisterEvery)
			h.await(ctx, func() bool { return h.entries[System].Keyspace.Epoch != e.Keyspace.Epoch })
			cancel()
		case (refused || !registered) && time.Since(lastLogged) >= problemLogInterval && h.ctx.Err() == nil:
			lastLogged = time.Now()
			h.log.Warn("server not registered in the placement table; will retry", "err", err)
		}
		if h.sleep(h.ctx, registerEvery) != nil {
			return
		}
	}
}

// bootstrap runs the protocol that creates the placement table. It returns once the
// system group has started on this server, or is known to have started elsewhere.
func (h *Host) bootstrap() error {
	file := h.identity.get()
	self := placement.Identity{Name: file.Name, Disk: file.Disk}
	var stored *placement.Promise
	if len(file.Bootstrap) > 0 {
		stored = new(placement.Promise)
		if err := json.Unmarshal(file.Bootstrap, stored); err != nil {
			return fmt.Errorf("%w: %w", placement.ErrDamagedPromise, err)
		}
	}
	core, err := placement.NewBootstrap(self, h.cfg.Bootstrap, stored, false)
	if err != nil {
		return err
	}
	h.boot.mu.Lock()
	h.boot.core = core
	h.boot.mu.Unlock()
	var lastLogged time.Time
	for {
		h.exchangeStatements()
		done, waiting, err := h.advanceBootstrap()
		if done {
			return err
		}
		if _, known := h.Entry(System); known {
			return nil
		}
		if time.Since(lastLogged) >= problemLogInterval {
			lastLogged = time.Now()
			if err != nil {
				h.log.Error("bootstrap of the placement table is stuck: the servers cannot form their first Raft group, so strong keyspaces are unavailable until the error is fixed", "err", err)
			} else {
				h.log.Info("waiting for the other bootstrap servers before creating the placement table of strong keyspaces", "waiting", waiting)
			}
		}
		if err := h.sleep(h.ctx, statementEvery); err != nil {
			return err
		}
	}
}

// exchangeStatements exchanges bootstrap state with the other servers in the bootstrap
// list. Their replies also reveal whether the placement table is already running
// without this server, as happens after this server has lost its disk.
func (h *Host) exchangeStatements() {
	ctx, cancel := context.WithTimeout(h.ctx, time.Second)
	defer cancel()
	h.boot.mu.Lock()
	mine := h.boot.core.Statement()
	h.boot.mu.Unlock()
	var work sync.WaitGroup
	defer work.Wait()
	for _, name := range h.cfg.Bootstrap {
		if name == h.cfg.Name {
			continue
		}
		work.Go(func() {
			reply, err := ask[statementReply](ctx, h, name, callStatement, mine)
			if err != nil {
				return // the server is not up yet
			}
			if reply.Statement != nil {
				h.handleStatement(*reply.Statement)
			}
			if reply.System != nil {
				h.Learn(*reply.System)
			}
		})
	}
}

// A statementReply answers another server's bootstrap message. It holds the responder's
// own bootstrap state, the system group's entry if that is known, or both.
type statementReply struct {
	Statement *placement.Statement `json:"statement,omitempty"`
	Proposal  *proposal            `json:"proposal,omitempty"`
	System    *Entry               `json:"system,omitempty"`
}

// serveStatement processes another server's bootstrap statement and returns the reply.
func (h *Host) serveStatement(s placement.Statement) (statementReply, error) {
	h.handleStatement(s)
	h.boot.mu.Lock()
	core := h.boot.core
	answer := statementReply{Proposal: h.boot.proposal.Load()} // read before the entry; see expect.go
	if core != nil {
		mine := core.Statement()
		answer.Statement = &mine
	}
	h.boot.mu.Unlock()
	if e, ok := h.Entry(System); ok {
		answer.System = &e
	}
	if answer == (statementReply{}) {
		return statementReply{}, fmt.Errorf("%w: server %s has no bootstrap list (--bootstrap-servers), so it cannot take part in creating the placement table of strong keyspaces", ErrNotReady, h.cfg.Name)
	}
	return answer, nil
}

func (h *Host) handleStatement(s placement.Statement) {
	h.boot.mu.Lock()
	defer h.boot.mu.Unlock()
	if h.boot.core == nil {
		return
	}
	if err := h.boot.core.Receive(s); err != nil {
		h.log.Warn("ignoring an invalid bootstrap message from another server", "peer", s.Name, "err", err)
	}
}

// matchesPromise checks e, the entry of the system group. If this server has agreed to
// bootstrap a placement table with a different cluster ID, matchesPromise logs an error
// and returns false.
func (h *Host) matchesPromise(e Entry) bool {
	file := h.identity.get()
	if len(file.Bootstrap) == 0 {
		return true
	}
	var p placement.Promise
	if err := json.Unmarshal(file.Bootstrap, &p); err != nil || p.Cluster != e.Cluster {
		h.log.Error("ignoring a running placement table: its cluster ID differs from the one that this server agreed to bootstrap", "promised", p.Cluster, "runs", e.Cluster)
		return false
	}
	return true
}

// advanceBootstrap executes the steps of the bootstrap protocol until it has to wait
// for other servers. The result done is true if the system group has started on this
// server, or if a disk write failed.
func (h *Host) advanceBootstrap() (done bool, waiting []string, err error) {
	h.boot.mu.Lock()
	defer h.boot.mu.Unlock()
	core := h.boot.core
	for {
		d := core.Decide()
		h.boot.err = d.Err
		switch {
		case d.Promise != nil:
			failpoint.Hit("host.promise.before-write")
			b, err := json.Marshal(d.Promise)
			if err == nil {
				err = h.identity.update(func(f *identityFile) { f.Bootstrap = b })
			}
			if err != nil {
				h.fail(err) // the agreed list of servers may or may not have reached the disk
				return true, nil, err
			}
			failpoint.Hit("host.promise.after-write")
			core.Promised(d.Promise)
		case d.Start != nil:
			failpoint.Hit("host.system.before-begin")
			core.MarkStarted()
			h.log.Info("bootstrapping the placement table of strong keyspaces", "placement_table", d.Start.Cluster, "servers", d.Start.Servers)
			h.Learn(Entry{Revision: 1, Cluster: d.Start.Cluster, Keyspace: d.Start.System(h.cfg.SystemVoters)})
			return true, nil, nil
		default:
			return false, d.Waiting, d.Err
		}
	}
}

// persistSystemEntry stores the entry of the system group in the identity file, so that
// this server can find the placement table after a restart.
func (h *Host) persistSystemEntry(e Entry) error {
	if old := h.identity.get().System; old != nil && old.Revision >= e.Revision {
		return nil
	}
	joins := h.identity.get().Cluster == ""
	err := h.identity.update(func(f *identityFile) {
		f.System, f.Cluster = &e, e.Cluster
		if joins {
			f.Joined = h.now().UnixMilli()
		}
	})
	if joins && err == nil && h.cfg.Changed != nil {
		h.cfg.Changed()
	}
	return err
}

// Catalog returns the ID of the placement table that this server's replicas belong to,
// and when the server joined that table. The ID is empty until the server has joined
// one. The time is the Unix epoch if the server joined while running an earlier version
// of meshkv.
func (h *Host) Catalog() (id string, joined time.Time) {
	file := h.identity.get()
	return file.Cluster, time.UnixMilli(file.Joined)
}

// ReplicaID returns the ID under which this server is a member of Raft groups.
func (h *Host) ReplicaID() string { return h.identity.server(h.cfg.Zone).Replica().ID }

// resetJoinTime implements Config.Newcomer.
func (h *Host) resetJoinTime() {
	if !h.cfg.Newcomer || h.identity.get().Cluster == "" {
		return
	}
	now := h.now().UnixMilli()
	if err := h.identity.update(func(f *identityFile) { f.Joined, f.Yielded, f.Restored = now, now, 0 }); err != nil {
		h.log.Warn("failed to record when this server joined the cluster; starting anyway", "err", err) // not fatal: the server must be able to start on a full disk
	}
}

package group

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

// A Member is a replica in a Configuration. It is either a voter or a learner, which
// receives the log but does not count toward quorums.
type Member struct {
	Server
	Voter bool
}

// A Configuration lists the members of a group. A new Configuration is reported once
// its log entry is committed.
type Configuration struct {
	Index   uint64 // log index of the configuration entry; 0 if no configuration is known yet
	Members []Member
}

// Member returns the member with the given ID.
func (c Configuration) Member(id string) (Member, bool) {
	i := slices.IndexFunc(c.Members, func(m Member) bool { return m.ID == id })
	if i < 0 {
		return Member{}, false
	}
	return c.Members[i], true
}

func newConfiguration(index uint64, servers raft.Configuration) Configuration {
	c := Configuration{Index: index}
	for _, s := range servers.Servers {
		c.Members = append(c.Members, Member{Server{ID: string(s.ID), Addr: string(s.Address)}, s.Suffrage == raft.Voter})
	}
	return c
}

// Configuration returns the latest configuration that this replica knows to be
// committed. The caller must not modify its Members.
func (g *Group) Configuration() Configuration { return g.applier.configuration() }

// AddLearner adds s as a learner, and returns when the change is committed.
//
// Like all membership changes, it must be called on the leader, which makes one change
// at a time. index is the Configuration.Index on which the caller based its decision.
// The change is rejected if that configuration is no longer current, because two
// concurrent decisions could otherwise undo each other.
//
// The error matches ErrConfigurationChanged, ErrMember or one of the errors of Propose.
// As with Propose, it indicates whether the change may still take effect.
func (g *Group) AddLearner(ctx context.Context, s Server, index uint64) error {
	return g.changeMembers(ctx, index, func(c Configuration) error {
		taken := slices.ContainsFunc(c.Members, func(m Member) bool { return m.ID == s.ID || m.Addr == s.Addr })
		if taken || s.ID == "" || s.Addr == "" {
			return fmt.Errorf("%w: replica %q at address %q cannot be added, because its ID or address is empty or already in use", ErrMember, s.ID, s.Addr)
		}
		return nil
	}, func(timeout time.Duration) raft.IndexFuture {
		return g.raft.AddNonvoter(raft.ServerID(s.ID), raft.ServerAddress(s.Addr), index, timeout)
	})
}

// Promote makes a learner a voter. A voter that lags far behind delays the commits that
// need its acknowledgement, so check Behind first. Like Remove, it fails with ErrMember
// unless a majority of the resulting voters answers. See AddLearner for index and the errors.
func (g *Group) Promote(ctx context.Context, id string, index uint64) error {
	var m Member
	return g.changeMembers(ctx, index, func(c Configuration) error {
		var ok bool
		if m, ok = c.Member(id); !ok || m.Voter {
			return fmt.Errorf("%w: replica %q is not a learner (non-voting member), so it cannot be promoted", ErrMember, id)
		}
		return g.confirmQuorum(ctx, append(c.votersExcept(id), m.Server))
	}, func(timeout time.Duration) raft.IndexFuture {
		return g.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(m.Addr), index, timeout)
	})
}

// Remove removes a member from the group. The member's own node must close the replica.
// A leader that removes itself steps down, and the group has no leader until an
// election timeout has passed, so call TransferTo first. The last voter cannot be
// removed. See AddLearner for index and the errors.
func (g *Group) Remove(ctx context.Context, id string, index uint64) error {
	return g.changeMembers(ctx, index, func(c Configuration) error {
		if _, ok := c.Member(id); !ok {
			return fmt.Errorf("%w: replica %q is not a member of the Raft group", ErrMember, id)
		}
		rest := c.votersExcept(id)
		if len(rest) == 0 {
			return fmt.Errorf("%w: replica %q is the last voter of the Raft group and cannot be removed", ErrMember, id)
		}
		return g.confirmQuorum(ctx, rest)
	}, func(timeout time.Duration) raft.IndexFuture {
		return g.raft.RemoveServer(raft.ServerID(id), index, timeout)
	})
}

// votersExcept returns the voters other than the member with the given ID.
func (c Configuration) votersExcept(id string) (voters []Server) {
	for _, m := range c.Members {
		if m.Voter && m.ID != id {
			voters = append(voters, m.Server)
		}
	}
	return voters
}

// confirmQuorum returns nil once a majority of the voters of a planned configuration has answered.
// Raft uses a configuration before it is committed, so without that majority the group could not even
// revert the change. The caller's plan may rest on a failure detector, which lags by seconds.
func (g *Group) confirmQuorum(ctx context.Context, voters []Server) error {
	term, leads := g.leaderTerm()
	if !leads {
		return g.NotLeader()
	}
	ctx, cancel := context.WithTimeoutCause(ctx, confirmTimeout, fmt.Errorf("%w: no majority of the resulting voters answers", ErrMember))
	defer cancel()
	confirmed := make(chan error, 1)
	g.mu.Lock()
	if g.closing {
		confirmed <- ErrClosed
	} else {
		g.work.Go(func() { confirmed <- g.reads.confirm(ctx, term, voters) })
	}
	g.mu.Unlock()
	return <-confirmed
}

// changeMembers submits a membership change by calling the function start, and waits
// for the outcome. It first verifies that the current configuration has the given
// index, and that the function check accepts that configuration.
func (g *Group) changeMembers(ctx context.Context, index uint64, check func(Configuration) error, start func(timeout time.Duration) raft.IndexFuture) error {
	if err := ctx.Err(); err != nil {
		return notApplied(err)
	}
	if g.raft.State() != raft.Leader {
		return g.NotLeader()
	}
	current := g.Configuration()
	if index == 0 || current.Index != index {
		return notApplied(ErrConfigurationChanged)
	}
	if err := check(current); err != nil {
		return notApplied(err)
	}
	failpoint.Hit("raft.members.before-change")
	err := g.submit(ctx, 0, func(timeout time.Duration) raft.Future { return changeFuture{start(timeout)} })
	failpoint.Hit("raft.members.after-change")
	return err
}

// A changeFuture distinguishes two failures of a membership change: Raft rejected the
// change because of a stale configuration index, or the change failed after it was
// appended. Raft has no sentinel error for the first case.
type changeFuture struct{ raft.IndexFuture }

func (f changeFuture) Error() error {
	err := f.IndexFuture.Error()
	switch {
	case err == nil || f.Index() != 0:
		return err
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrRaftShutdown):
		return err
	}
	return ErrConfigurationChanged
}

// TransferTo transfers leadership to the voter with the given ID, and returns once this
// replica has stepped down. The target is likely, but not certain, to become the
// leader. Proposals are rejected during the transfer, for at most an election timeout.
//
// The error matches ErrNotLeader or ErrMember, or comes from ctx or Raft. After an
// error, this replica may still be the leader.
func (g *Group) TransferTo(ctx context.Context, id string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if g.raft.State() != raft.Leader {
		return g.NotLeader()
	}
	voters, err := g.voters()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(voters, func(s Server) bool { return s.ID == id && id != g.cfg.ID })
	if i < 0 {
		return fmt.Errorf("%w: cannot transfer leadership to replica %q: the target must be a voter other than the current leader", ErrMember, id)
	}
	if _, ok := g.chooseSuccessor(voters[i : i+1]); !ok {
		return fmt.Errorf("%w: cannot transfer leadership to replica %q, which has not answered since the last attempt", ErrMember, id)
	}
	if err := g.beginCall(0); err != nil {
		return err
	}
	failpoint.Hit("raft.transfer.before")
	_, err = g.awaitFuture(ctx, 0, func(time.Duration) raft.Future {
		return g.raft.LeadershipTransferToServer(raft.ServerID(id), raft.ServerAddress(voters[i].Addr))
	})
	if errors.Is(err, raft.ErrNotLeader) {
		return g.NotLeader()
	}
	return err
}

// Behind returns how many entries a member lags behind the leader's log, according to
// the member's responses. The second result is false if this replica is not the leader,
// or if the member has not responded yet.
func (g *Group) Behind(id string) (entries uint64, known bool) {
	term, leads := g.leaderTerm()
	if !leads {
		return 0, false
	}
	last := g.raft.LastIndex()
	if id == g.cfg.ID {
		return 0, true
	}
	f, known := g.progress.followersIn(term)[raft.ServerID(id)]
	if !known || f.match == 0 {
		return 0, false
	}
	return last - min(last, f.match), true
}

package readreplica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/strong"
)

const (
	// leaderCheckInterval is how often a replica confirms that it is current. The leader
	// confirms that in its reply to a poll. Otherwise the replica asks the servers.
	leaderCheckInterval = 2 * pulse.Beat
	// confirmationTimeout is the age at which the leader's next confirmation is overdue.
	confirmationTimeout = leaderCheckInterval + pulse.Beat/2
	// leaderCheckTimeout limits that question at one server.
	leaderCheckTimeout = 3 * time.Second
	// pollWait is how long one poll for changes blocks at a server that sends no
	// confirmations, and callTimeout limits a poll or the read of one page.
	pollWait, callTimeout = 30 * time.Second, time.Minute
	// minBackoff and maxBackoff bound the delay after a failed poll.
	minBackoff, maxBackoff = 20 * time.Millisecond, time.Second
)

// allKeys is the range of a whole keyspace.
var allKeys = client.TxnGet{Key: "\x00", End: "\x00"}

// A Contact is what an ordered replica last heard from the servers.
type Contact struct {
	// HasLeader is false if no server that the replica could reach knew of a leader.
	HasLeader bool
	// CurrentAt is the latest time at which the replica is known to have had every
	// committed change.
	CurrentAt time.Time

	polled bool // the leader confirmed CurrentAt in its reply to a poll
}

// An orderedReplica keeps a strong.Follower up to date.
type orderedReplica struct {
	cfg     *OrderedConfig
	name    string
	history string // identifies the keyspace's history; see Mirrors.History
	log     *slog.Logger
	stop    func() // stops the replica and waits for its goroutines

	data    atomic.Pointer[strong.Follower] // nil until the initial sync is complete
	file    atomic.Pointer[orderedFile]     // nil if the node has no disk
	contact atomic.Pointer[Contact]         // never nil
	changed chan struct{}                   // capacity 1; signaled when data is replaced
	failed  chan struct{}                   // capacity 1; signaled when the followed server fails
	overdue *time.Timer                     // fires when the replica must ask for the leader; each confirmation postpones it
}

func startReplica(ctx context.Context, cfg *OrderedConfig, name, history string) *orderedReplica {
	r := &orderedReplica{
		cfg: cfg, name: name, history: history, log: cfg.Logger.With("keyspace", name),
		changed: make(chan struct{}, 1), failed: make(chan struct{}, 1), overdue: time.NewTimer(leaderCheckInterval),
	}
	r.contact.Store(&Contact{HasLeader: true})
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	r.stop = func() {
		cancel()
		work.Wait()
		r.replace(nil)
	}
	work.Go(func() {
		if cfg.Dir != "" {
			f := &orderedFile{path: filepath.Join(cfg.Dir, name), history: history, level: cfg.Level}
			f.currentAt = func() time.Time { return r.contact.Load().CurrentAt }
			r.file.Store(f)
			r.restore(f)
			work.Go(func() { r.persist(ctx, f) })
		}
		r.run(ctx)
	})
	return r
}

// replace installs new data, which may be nil, and closes the old data.
func (r *orderedReplica) replace(data *strong.Follower) {
	if old := r.data.Swap(data); old != nil {
		old.Close()
	}
	wait.Notify(r.changed)
}

// run follows the best server until ctx is done. That is the leader if this node can
// reach it, because the other servers learn of a commit up to 40 ms later.
func (r *orderedReplica) run(ctx context.Context) {
	source, stop := "", func() {}
	defer func() { stop() }()
	for {
		asked := time.Now()
		server, info := r.chooseServer(ctx, source)
		if server != source && server != "" {
			stop()
			source, stop = server, r.startFollowing(ctx, server)
			r.cfg.Peers.Prefer(r.name, server)
		}
		r.record(ctx, asked, &info)
		r.awaitLeaderCheck(ctx)
		if ctx.Err() != nil {
			return
		}
	}
}

// awaitLeaderCheck blocks until the replica must ask for the leader again, because a poll has
// failed or the leader's confirmation is overdue.
func (r *orderedReplica) awaitLeaderCheck(ctx context.Context) {
	r.overdue.Reset(pulse.Until(time.Now(), leaderCheckInterval))
	for {
		select {
		case <-r.overdue.C:
			if r.postponeLeaderCheck() {
				continue
			}
		case <-r.failed:
		case <-ctx.Done():
		}
		return
	}
}

// postponeLeaderCheck reports whether the leader's latest confirmation is still valid. If so, it sets
// r.overdue to the first beat at which it is not, so the timer never fires while the leader answers.
func (r *orderedReplica) postponeLeaderCheck() bool {
	c, now := r.contact.Load(), time.Now()
	left := confirmationTimeout - now.Sub(c.CurrentAt)
	if !c.polled || left <= 0 {
		return false
	}
	beat := now.Add(left + pulse.Beat - 1).Truncate(pulse.Beat)
	r.overdue.Reset(beat.Sub(now))
	return true
}

// chooseServer returns the server to follow, and that server's description of the
// keyspace. In order of preference, it chooses the leader, a server that knows a leader,
// and any server that answers. It returns "" if none answers.
func (r *orderedReplica) chooseServer(ctx context.Context, current string) (best string, bestInfo client.StrongInfo) {
	asked := map[string]bool{"": true, r.cfg.Name: true}
	for queue := append([]string{current}, r.cfg.Peers.Candidates(r.name)...); len(queue) > 0; {
		server := queue[0]
		if queue = queue[1:]; asked[server] {
			continue
		}
		asked[server] = true
		limited, cancel := context.WithTimeout(ctx, leaderCheckTimeout)
		reply, err := r.cfg.Peers.CallPeer(limited, server, &client.Call{Op: client.OpStrongInfo, Keyspace: r.name})
		cancel()
		info, ok := reply.Document.(client.StrongInfo)
		switch {
		case err != nil || !ok:
		case info.Leader == server:
			return server, info
		case info.Leader != "":
			best, bestInfo, queue = server, info, []string{info.Leader}
		case best == "":
			best, bestInfo = server, info
		}
	}
	return best, bestInfo
}

// record updates the contact with info, which a server reported after the given time.
func (r *orderedReplica) record(ctx context.Context, asked time.Time, info *client.StrongInfo) {
	last := r.contact.Load()
	contact := Contact{HasLeader: info.Leader != "", CurrentAt: last.CurrentAt}
	if data := r.data.Load(); data == nil {
		contact.CurrentAt = asked // the initial sync, which is about to start or under way, reads a recent state
	} else {
		limited, cancel := context.WithTimeout(ctx, leaderCheckInterval/2)
		defer cancel()
		if contact.HasLeader && data.Await(limited, info.Revision) {
			contact.CurrentAt = asked
		}
		data.Observe(info.Term, info.Compacted)
	}
	if !last.polled || !last.CurrentAt.After(asked) { // otherwise, and if the swap fails, a poll has brought newer information
		r.contact.CompareAndSwap(last, &contact)
	}
}

// startFollowing applies the changes of a server in the background, until the returned
// function is called.
func (r *orderedReplica) startFollowing(ctx context.Context, server string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	work.Go(func() {
		confirms := true
		for delay := minBackoff; ; {
			var err error
			confirms, err = r.step(ctx, server, confirms)
			if err == nil {
				delay = minBackoff
				continue
			}
			if wait.Sleep(ctx, delay) != nil {
				return
			}
			r.log.Debug("cannot update the ordered replica; will retry", "peer", server, "err", err)
			wait.Notify(r.failed)
			delay = backoff.Next(delay, minBackoff, maxBackoff)
		}
	})
	return func() {
		cancel()
		work.Wait()
	}
}

// errNotBlocked means that a server answered a poll at once and without changes, which
// it does if too many calls of this node are blocked there.
var errNotBlocked = errors.New("the server did not wait for a change")

// step applies the server's next changes, or copies its whole state if the replica
// cannot continue from its revision.
//
// If the server may send confirmations, the poll ends when the next one is due. The result
// is the value of mayConfirm for the next step. It is false after a reply that shows that the
// server is not the leader, or is too old.
func (r *orderedReplica) step(ctx context.Context, server string, mayConfirm bool) (bool, error) {
	data := r.data.Load()
	if data == nil {
		return true, r.sync(ctx, server)
	}
	asked, block := time.Now(), pollWait
	if mayConfirm {
		block = min(pulse.Until(asked, leaderCheckInterval), leaderCheckInterval)
	}
	poll := &client.StrongCall{Kind: client.CallEvents, Range: &allKeys, Revision: data.Revision() + 1, Wait: block.Milliseconds()}
	reply, err := client.WholeEvents(poll, func(c *client.StrongCall) (client.StrongReply, error) { return r.call(ctx, server, c) })
	if err == nil && reply.Compacted != 0 { // the old data stays in use during the sync: it is stale, but not wrong
		return true, r.sync(ctx, server)
	}
	if err == nil {
		err = data.Apply(&reply)
	}
	switch {
	case errors.Is(err, client.ErrFutureRevision), errors.Is(err, machine.ErrDiverged):
		r.log.Warn("rebuilding the ordered replica, because it has changes that the servers have lost", "peer", server, "revision", poll.Revision-1)
		r.replace(nil)
	case err == nil && len(reply.Changes) == 0 && time.Since(asked) < min(block/2, maxBackoff):
		err = errNotBlocked
	case err == nil && reply.Known:
		data.Observe(reply.Term, reply.First)
		// Count only the time at the server, because the reply may have been delayed.
		blocked := time.Duration(poll.Wait-reply.Left) * time.Millisecond
		r.contact.Store(&Contact{HasLeader: true, CurrentAt: asked.Add(blocked), polled: true})
		r.postponeLeaderCheck()
	}
	return err != nil || reply.Known || len(reply.Changes) > 0, err
}

// sync replaces the replica's data with the keyspace's current state, which it reads
// linearizably.
func (r *orderedReplica) sync(ctx context.Context, server string) error {
	var data *strong.Follower
	for get, more := allKeys, true; more; {
		reply, err := r.call(ctx, server, &client.StrongCall{Kind: client.CallRange, Range: &get})
		if err != nil {
			return fmt.Errorf("copy the keyspace: %w", err)
		}
		if len(reply.Txn.Results) != 1 {
			return fmt.Errorf("copy the keyspace: the reply has %d results instead of 1", len(reply.Txn.Results))
		}
		if data == nil {
			data, get.Revision = strong.NewFollower(reply.Revision, r.cfg.Level), reply.Revision
		}
		page := &reply.Txn.Results[0]
		data.Load(page.Entries)
		data.Observe(reply.Term, 0)
		if more = page.More && len(page.Entries) > 0; more {
			get.Key = page.Entries[len(page.Entries)-1].Key + "\x00"
		}
	}
	r.replace(data)
	r.log.Info("synced the ordered replica", "peer", server, "revision", data.Revision())
	return nil
}

func (r *orderedReplica) call(ctx context.Context, server string, c *client.StrongCall) (client.StrongReply, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply, err := r.cfg.Peers.CallPeer(ctx, server, &client.Call{Op: client.OpStrong, Keyspace: r.name, Strong: c})
	result, _ := reply.Document.(client.StrongReply)
	return result, err
}

package group

import (
	"errors"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// StallTimeout is how long a write to the log may take before the disk counts as
// stalled and a leader steps down. It is ten election timeouts, so that a disk that is
// merely slow causes no election. An election needs several disk writes of its own, and
// would only add to the delay.
const StallTimeout = 5 * time.Second

// errResigned is returned instead of sending a message, after this replica has given up
// leadership of that term.
var errResigned = errors.New("this server gave up Raft leadership because it cannot store or replicate log entries")

// timed calls the function write. If the call takes longer than StallTimeout, the log
// counts as stalled until the call returns.
func (a *asyncLog) timed(write func() error) error {
	timer := time.AfterFunc(StallTimeout, func() {
		a.overdue.Add(1)
		wait.Notify(a.stalls)
	})
	defer func() {
		if !timer.Stop() {
			a.overdue.Add(-1)
		}
	}()
	return write()
}

// Stalled reports whether a write to this replica's log has been pending for
// StallTimeout or longer. A stalled follower still answers heartbeats.
func (g *Group) Stalled() bool { return g.log.overdue.Load() > 0 }

// watchDisk resigns the leadership whenever the log stalls.
func (g *Group) watchDisk() {
	for {
		select {
		case <-g.log.stalls:
			// This replica cannot win the election, because a candidate must persist its
			// term before it requests votes.
			g.resign("a write to the Raft log has not finished; check this server's disk", "after", StallTimeout)
		case <-g.ctx.Done():
			return
		}
	}
}

// resign gives up the leadership of the current term, if this replica is the leader and
// another voter could take over. It logs the reason, with the attributes attrs.
//
// A leadership transfer would not work. A transfer runs in Raft's main loop, which may
// itself be blocked on the disk while other goroutines keep sending heartbeats. So the
// replica stops sending messages for this term instead. The followers time out and
// elect a leader, and the local Raft instance steps down when its lease expires.
func (g *Group) resign(reason string, attrs ...any) {
	term, leads := g.leaderTerm()
	if !leads || !g.hasOtherVoters() {
		return
	}
	g.transport.resigned.Store(term)
	if g.cfg.Heartbeats != nil {
		g.cfg.Heartbeats.StopAll()
	}
	g.leadership.end(term)
	g.cfg.Logger.Warn("leader steps down: "+reason, append(attrs, "term", term)...)
}

func (g *Group) hasOtherVoters() bool {
	voters, err := g.voters()
	return err == nil && len(voters) > 1
}

// hasResigned reports whether this replica gave up leadership of the given term.
func (t *transport) hasResigned(term uint64) bool { return term != 0 && t.resigned.Load() == term }

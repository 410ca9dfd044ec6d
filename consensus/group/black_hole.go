package group

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// pathCheckInterval is how often a leader checks that log entries can reach a quorum.
	pathCheckInterval = 2 * pulse.Beat
	// maxBlockedChecks is how many of these checks in a row must fail before it steps down.
	maxBlockedChecks = 3
	// abstention is how long it then stays out of elections. That is long enough for a second
	// voter behind the same fault to win, and to step down too.
	abstention = 10 * time.Second
)

// errAbstains is returned instead of asking for a pre-vote.
var errAbstains = errors.New("this server gave up Raft leadership a moment ago, because its log entries did not reach a quorum")

// watchPaths runs on the leader, and resigns if large messages do not reach a quorum. Raft
// would keep such a leader for as long as its heartbeats pass, although it commits nothing.
// Its requests for votes pass too, and its log is the longest, so it must also abstain from
// the next election.
func (g *Group) watchPaths(ctx context.Context, _ uint64) {
	for failed := 0; failed < maxBlockedChecks; {
		if wait.Sleep(ctx, pulse.Until(time.Now(), pathCheckInterval)) != nil {
			return
		}
		if failed++; !g.quorumBlocked() {
			failed = 0
		}
	}
	until := time.Now().Add(abstention)
	g.transport.abstainUntil.Store(&until)
	g.resign("heartbeats reach a majority of the voters, but large messages do not; check the MTU and the firewalls between the servers")
}

// quorumBlocked reports whether log entries cannot reach a quorum, in a group whose other
// voters could form one without this replica.
func (g *Group) quorumBlocked() bool {
	voters, err := g.voters()
	if err != nil || len(voters) < 3 {
		return false
	}
	reached := 0
	for _, v := range voters {
		if v.ID == g.cfg.ID || !g.transport.Blocked(raft.ServerAddress(v.Addr)) {
			reached++
		}
	}
	return 2*reached <= len(voters)
}

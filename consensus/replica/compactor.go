package replica

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

const (
	// historyAge is the default of Config.HistoryRetention.
	historyAge = time.Hour
	// historySamples is the number of revision samples per retention period. It sets the
	// precision of age-based compaction.
	historySamples = 60
	// compactInterval is how often the leader checks whether history needs compacting.
	// After a compaction, the next check comes after compactBusyInterval, because
	// history can exceed its limits between checks.
	compactInterval     = 2 * time.Second
	compactBusyInterval = compactInterval / 4
	// historyShare limits history to 1/historyShare of the quota.
	historyShare = 4
	// compactStep is the most revisions that one command compacts, because it delays
	// other commands while it runs.
	compactStep = 2048
)

// A compactor runs on the leader and compacts old revisions. It retains as much history
// as the limits allow, so that a client that was disconnected, such as a restarting
// Kubernetes API server, can catch up. The limits are:
//
//   - an age of Config.HistoryRetention;
//   - a quarter of the quota;
//   - half of the quota that live data leaves free;
//   - Config.HistoryRoom.
//
// A new leader does not know the age of existing revisions, and measures their age from
// when it took over.
type compactor struct {
	r       *Replica
	samples []sample // oldest first; at most historySamples+1
}

type sample struct {
	at       time.Time
	revision machine.Revision
}

func newCompactor(r *Replica) *compactor { return &compactor{r: r} }

// target returns the oldest revision to retain. It also records a sample of the current
// revision if one is due.
func (c *compactor) target(now time.Time, view *machine.View) machine.Revision {
	st, age := view.Status(), c.r.cfg.HistoryRetention
	if n := len(c.samples); age > 0 && (n == 0 || now.Sub(c.samples[n-1].at) >= age/historySamples) {
		c.samples = append(c.samples, sample{now, st.Revision})
	}
	goal := st.Compacted
	for len(c.samples) > 0 && now.Sub(c.samples[0].at) >= age {
		goal = max(goal, c.samples[0].revision)
		c.samples = c.samples[1:]
	}
	if st.Bytes > st.Quota-st.Quota/16 { // nearly full: drop all history rather than reject writes
		return st.Revision
	}
	data := st.Bytes - st.History
	limit := min(st.Quota/historyShare, (st.Quota-data)/2, c.r.cfg.HistoryRoom(st.History))
	if st.History > limit {
		goal = max(goal, view.CompactionTarget(limit))
	}
	return goal
}

// run compacts periodically until ctx is done.
func (c *compactor) run(ctx context.Context) {
	timer := time.NewTimer(compactInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		if c.compact(ctx) {
			timer.Reset(compactBusyInterval)
		} else {
			timer.Reset(compactInterval)
		}
	}
}

// compact compacts up to the target revision in steps, and reports whether it compacted
// anything.
func (c *compactor) compact(ctx context.Context) (did bool) {
	goal := c.target(time.Now(), c.r.View())
	for ctx.Err() == nil {
		compacted := c.r.View().Status().Compacted
		if goal <= compacted {
			return did
		}
		failpoint.Hit("replica.compact.before-propose")
		err := c.r.proposeInternal(&machine.Compact{Revision: min(goal, compacted+compactStep)})
		if err != nil && !errors.Is(err, machine.ErrCompacted) {
			c.r.log.Debug("cannot compact the keyspace's revision history; will retry", "err", err)
			return did
		}
		did = true
	}
	return did
}

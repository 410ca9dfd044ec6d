package api

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/meshkv/meshkv/internal/base/unread"
)

func newReplyBudget(o Options, m *metrics) *unread.Budget {
	warnings := &rate.Sometimes{Interval: 10 * time.Minute}
	return &unread.Budget{
		MaxMemory:  o.MaxMemory,
		Evicted:    func() { m.rejected(rejectSlow) },
		LimitReads: o.LimitReads,
		LargeRead: func(limit int64) {
			warnings.Do(func() {
				o.Logger.Warn("a client reads so much in one request that this node may exceed its memory limit; "+
					"read fewer keys at a time, raise max-memory, or set limit-reads to reject such reads", "above_bytes", limit)
			})
		},
	}
}

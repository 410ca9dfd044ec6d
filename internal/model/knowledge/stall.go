package knowledge

import (
	"slices"
	"time"
)

// stallTimeout limits the wait of a replica whose linked peers have nothing more to send. Other
// live replicas, to which there is no link yet, may still have data. If none arrives within this
// time, the replica concludes that there is none.
const stallTimeout = 30 * time.Second

// A stall tracks a wait for data that none of the linked peers has.
type stall struct {
	since   time.Time // when the linked peers ran out of data to send; zero while they have more
	last    Census
	awaited []string // see observe; nil until it is decided
}

// interrupt records that a linked peer has more to send. If that peer is a source of the missing
// data, any replica may receive the data from there, so observe must decide again whom to await.
func (s *stall) interrupt(source bool) {
	s.since, s.last = time.Time{}, Census{}
	if source {
		s.awaited = nil
	}
}

// observe returns how long the stall has lasted, and how many failed replicas may have the data.
//
// The duration restarts from zero when a replica that may have the data turns out to be alive but
// has no link, because it needs time to link. After a partition, for example, a member is
// reported alive before its link is back. Members that join do not count, or the stall would
// never end in a cluster that nodes keep joining.
//
// After stallTimeout, the live replicas are taken to have no data, so only those that were failed
// at that time count from then on. Otherwise the stall would never end in a fleet that always has
// a failed member.
func (s *stall) observe(now time.Time, c Census) (d time.Duration, awaited int) {
	mayAppear := len(s.last.Failed) > 0 || !s.last.Complete
	appeared := mayAppear && slices.ContainsFunc(c.Unlinked, func(name string) bool {
		return slices.Contains(s.last.Failed, name) || !s.last.Complete && !slices.Contains(s.last.Unlinked, name)
	})
	s.last = c
	if s.since.IsZero() || appeared {
		s.since = now
	}
	d = now.Sub(s.since)
	if timedOut := c.Complete && c.Linked > 0 && d >= stallTimeout; timedOut && s.awaited == nil {
		s.awaited = append([]string{}, c.Failed...)
	}
	for _, name := range c.Failed {
		if s.awaited == nil || slices.Contains(s.awaited, name) {
			awaited++
		}
	}
	return d, awaited
}

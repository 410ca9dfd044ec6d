package readreplica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/base/pulse"
)

func TestConfirmationsPostponeTheLeaderCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &orderedReplica{overdue: time.NewTimer(time.Hour)}
		confirm := func(age time.Duration) bool {
			r.contact.Store(&Contact{CurrentAt: time.Now().Add(-age), polled: true})
			return r.postponeLeaderCheck()
		}
		time.Sleep(pulse.Until(time.Now(), leaderCheckInterval))
		for range 10 {
			confirm(time.Millisecond)
			select {
			case <-r.overdue.C:
				t.Fatal("the timer fired between two confirmations")
			case <-time.After(leaderCheckInterval):
			}
		}

		confirm(time.Millisecond)
		last := time.Now()
		r.awaitLeaderCheck(t.Context())
		if got, want := time.Since(last), 3*pulse.Beat; got != want {
			t.Errorf("the replica asks for the leader %s after the last confirmation, want %s", got, want)
		}
		if confirm(confirmationTimeout) {
			t.Error("a confirmation that arrived too late postponed the check")
		}
	})
}

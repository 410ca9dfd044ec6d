package calls_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A client does not treat a distant server as silent, even if a ping takes longer
// than Options.Silence.
func TestSilenceAllowsForDistance(t *testing.T) {
	slow := func(context.Context, string, calls.Kind, []byte) ([]byte, error) {
		time.Sleep(time.Second)
		return nil, nil
	}
	o := &calls.Options{Silence: 100 * time.Millisecond}
	run(t, slow, o, nil, func(t *testing.T, r *fixture) {
		r.net.SetDelay(testnet.Route{}, 3*o.Silence/4)
		r.mustCall()
	})
}

// A slow handshake at most doubles the time to detect a dead connection.
func TestSlowHandshakeKeepsSilenceBounded(t *testing.T) {
	o := &calls.Options{Silence: 100 * time.Millisecond}
	run(t, echo, o, nil, func(t *testing.T, r *fixture) {
		r.net.SetDelay(testnet.Route{}, 3*o.Silence/4)
		r.mustCall()
		r.net.Cut("a", "b")
		defer r.net.Reconnect("a", "b")
		start := time.Now()
		_, err := r.call(t.Context())
		wantErr(t, err, calls.ErrSilent)
		if took, limit := time.Since(start), 5*o.Silence; took > limit { // silence, then the ping
			t.Errorf("the call failed after %v, want at most %v", took, limit)
		}
	})
}

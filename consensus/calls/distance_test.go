package calls_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/testnet"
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
		r.net.SetDelay(testnet.Route{}, o.Silence)
		r.mustCall()
	})
}

package strong_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/strong"
)

func TestScriptCallsWaitForUpgrade(t *testing.T) {
	// The keyspace has no replica, so the test also shows that nothing is sent to the leader.
	space := strong.New("k", nil, func(...string) int { return strong.ProgramProtocol - 1 })
	for _, kind := range []client.StrongCallKind{client.CallReserve, client.CallScript, client.CallFlushScripts} {
		if _, err := space.Call(t.Context(), &client.StrongCall{Kind: kind}); !errors.Is(err, client.ErrNotUpgraded) {
			t.Errorf("kind %d: got %v, want ErrNotUpgraded", kind, err)
		}
	}
}

package etcd

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/meshkv/meshkv/client"
)

// The rejection of a retry does not show that the first attempt had no effect.
func TestUnknownOutcomeIsATimeout(t *testing.T) {
	for _, last := range []error{client.ErrNoQuorum, client.ErrNoKeyspace, client.ErrOverloaded, client.ErrFull} {
		if got := grpcError(errors.Join(client.ErrUnknownOutcome, last)); got != rpctypes.ErrGRPCTimeout {
			t.Errorf("an unknown outcome and then %v: got %v, want a timeout", last, got)
		}
	}
}

package history

import (
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/revert"
)

const (
	// replicaTimeout is how long a page of writes waits for the other replicas. The wait keeps a large
	// undo from outrunning replication, and reveals nodes whose failure has not been detected yet.
	replicaTimeout = 2 * time.Second
	maxProbes      = 64 // in flight
)

// writeEventual returns for each of the first keys whether it was still as planned.
func (u *undoer) writeEventual(ctx context.Context, keys []*plannedKey) (applied []bool, err error) {
	if err := u.keeper.cfg.Replicas.ClaimWrites(ctx, u.replica); err != nil {
		return nil, err
	}
	edits := make([]*revert.Edit, len(keys))
	for i, k := range keys {
		edits[i] = &k.Edit
	}
	return u.replica.Keyspace.Undo().Revert(ctx, edits, u.request.Write.Override)
}

// awaitReplicas waits until the other replicas have the writes. If one does not acknowledge them,
// it adds the members that count as alive, but do not answer, to the unreachable ones.
func (u *undoer) awaitReplicas(ctx context.Context) {
	timeout := replicaTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/3) // there are two waits, and then the reply
	}
	ackCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if u.result.Unconfirmed = u.replica.Keyspace.Undo().AwaitReplicas(ackCtx) != nil; !u.result.Unconfirmed {
		return
	}
	ctx, cancel = context.WithTimeout(ctx, timeout)
	defer cancel()
	cfg := &u.keeper.cfg
	members := cfg.Directory.Holders(u.call.Keyspace)
	silent, permits := make([]bool, len(members)), make(chan struct{}, maxProbes)
	var wg sync.WaitGroup
	for i, m := range members {
		if m.Self || !m.Alive() {
			continue
		}
		if permits <- struct{}{}; ctx.Err() != nil {
			break
		}
		wg.Go(func() {
			_, err := cfg.Forwarder.CallPeer(ctx, m.Name, &client.Call{Op: client.OpInfo, Keyspace: u.call.Keyspace})
			silent[i] = err != nil
			<-permits
		})
	}
	wg.Wait()
	for i, m := range members {
		if silent[i] {
			u.result.Unreachable = append(u.result.Unreachable, m.Name)
		}
	}
}

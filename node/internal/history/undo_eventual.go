package history

import (
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

const (
	// replicaTimeout is how long a page of writes waits for the other replicas. The wait keeps a large
	// undo from outrunning replication, and reveals nodes whose failure has not been detected yet.
	replicaTimeout = 2 * time.Second
	maxProbes      = 64 // in flight
)

// An eventualStore is the repair.Store of the replica whose history an undoer reads.
type eventualStore struct {
	replicas *replicas.Set
	replica  *replicas.Replica
	override bool // as in client.UpdateOptions
	level    int  // the protocol level of the cluster
}

// Apply implements repair.Store.
func (s eventualStore) Apply(ctx context.Context, batch []*repair.Write) (applied []bool, err error) {
	if err := s.replicas.ClaimWrites(ctx, s.replica); err != nil {
		return nil, err
	}
	edits := make([]*revert.Edit, len(batch))
	for i, w := range batch {
		edits[i] = &w.Edit
		if s.level < protocol.CounterRepairs {
			w.Edit.OmitRecords()
		}
	}
	return s.replica.Keyspace.Undo().Revert(ctx, edits, s.override)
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

package files

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

const (
	// minWarnedBytes is the size below which an upload is not worth a call to every replica.
	minWarnedBytes = 256 << 10
	// memoryTimeout limits all those calls together, and memoryCalls how many run at once.
	memoryTimeout, memoryCalls = 3 * time.Second, 16
	// largeBytes is the size of all pushes that could fill a small node.
	largeBytes = 32 << 20
)

// MemoryWarning names the replicas that would reject writes after this push and one more like it, or
// returns "". If no replica reveals its memory to this client, the size of the pushes decides.
func (s *Store) MemoryWarning(ctx context.Context, c client.Caller, d *Draft) string {
	ctx, cancel := context.WithTimeout(ctx, memoryTimeout)
	defer cancel()
	stored, _ := s.storedChunks(ctx) // the upload reports the error
	var added, retained int64
	for h, data := range d.content.chunks {
		if _, ok := stored[h]; !ok {
			added += int64(len(data))
		}
	}
	if added < minWarnedBytes {
		return ""
	}
	for _, p := range d.snap.Pushes {
		retained = min(retained+p.Bytes, int64(len(stored))*plan.ChunkBytes)
	}
	fix := fmt.Sprintf("free the old pushes with 'meshkv files prune %s'", s.addr)
	switch tight, known := s.tightReplicas(ctx, c, 2*added); {
	case len(tight) > 0:
		return fmt.Sprintf("this push adds %s to the memory of every replica, and these are close to rejecting writes, at 75%% of their limit: %s; %s", display.Size(added), plan.ListNames(tight), fix)
	case !known && retained+added >= largeBytes:
		return fmt.Sprintf("the pushes take up to %s of memory at every replica, whose limits this client cannot read; if that is too much, %s", display.Size(retained+added), fix)
	}
	return ""
}

// tightReplicas describes the replicas that have no memory for more bytes, and reports whether any has answered.
func (s *Store) tightReplicas(ctx context.Context, c client.Caller, more int64) (tight []string, known bool) {
	info, _ := s.ks.Info(ctx)
	statuses, calls := make([]client.Status, len(info.Members)), fanout.New(memoryCalls)
	for i, name := range info.Members {
		calls.Go(func() {
			statuses[i], _ = reply.Document[client.Status](c.Call(ctx, &client.Call{Op: client.OpStatus, Member: name}))
		})
	}
	calls.Wait()
	for _, status := range statuses {
		use := status.Diagnosis
		known = known || use != nil
		if use != nil && use.MaxMemory > 0 && max(use.Memory, info.Bytes)+more >= use.MaxMemory/4*3 {
			tight = append(tight, fmt.Sprintf("%s (%s of %s)", status.Name, display.Size(use.Memory), display.Size(use.MaxMemory)))
		}
	}
	return tight, known
}

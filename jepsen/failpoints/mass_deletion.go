//go:build linux

package failpoints

import (
	"context"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/jepsen/lab"
)

// fillBytes exceeds the size of the write-ahead log at which a checkpoint starts.
const fillBytes = 72 << 20

// fillAndRemove writes enough to a new keyspace to force a checkpoint, and then removes
// the keyspace. That leaves most of the node's database file free.
func (h *harness) fillAndRemove(ctx context.Context, n *lab.Node) error {
	h.scratchCount++
	name, value := fmt.Sprintf("bulk-%d", h.scratchCount), strings.Repeat(".", largeValue)
	for i := range fillBytes / largeValue {
		if err := n.Do(ctx, "PUT", fmt.Sprintf("/v1/kv/%s/%d", name, i), value, nil); err != nil {
			return err
		}
	}
	return n.Do(ctx, "DELETE", "/v1/keyspaces/"+name, "", nil)
}

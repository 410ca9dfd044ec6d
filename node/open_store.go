package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/storage"
)

// storeBatchDelay is how long writes from peers are batched before they go to disk.
// Other nodes have them too, so they can wait for a shared commit. A local write, a
// request for a durable acknowledgement, or a large batch ends the delay. Together with
// the commit, it stays within the documented 100 ms.
const storeBatchDelay = 80 * time.Millisecond

// openStore opens and loads the store. It salvages a damaged store if the peers can replace
// what was lost.
func (n *Node) openStore(ctx context.Context) (storage.State, error) {
	dir := n.cfg.DataDir
	if dir == "" || n.cfg.Durability == DurabilityMemory {
		n.store = storage.OpenMemory()
		return n.store.Load(ctx)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return storage.State{}, usererr.Advised(setting.Errorf("%w: %w: choose a directory that this user can write to (%s)", ErrDataDir, err, setting.DataDir))
	}
	for attempt := 0; ; attempt++ {
		store, err := storage.Open(dir, &storage.Options{Blocks: true, Files: storage.FilesWithSync(n.cfg.Fsync), Logger: n.log})
		if err == nil {
			var state storage.State
			if state, err = store.Load(ctx); err == nil {
				n.store = store
				return state, nil
			}
			store.Close()
		}
		switch {
		case errors.Is(err, storage.ErrLocked):
			return storage.State{}, usererr.Advised(setting.Errorf("%w: %w: stop the other process or choose another %s", ErrDataDir, err, setting.DataDir))
		case errors.Is(err, storage.ErrFormat):
			return storage.State{}, setting.Errorf("%w: %w: run the version of meshkv that wrote it, or choose another %s", ErrDataDir, err, setting.DataDir)
		case errors.Is(err, storage.ErrDamaged) && attempt == 0:
			if err := n.salvageStore(ctx, err); err != nil {
				return storage.State{}, fmt.Errorf("%w: %w", ErrDataDir, err)
			}
		default:
			return storage.State{}, fmt.Errorf("%w: %w", ErrDataDir, err)
		}
	}
}

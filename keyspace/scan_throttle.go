package keyspace

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	scanSlice     = time.Millisecond // how long a scan runs between pauses
	scanPause     = 4 * time.Millisecond
	scanPauseBusy = 20 * time.Millisecond // longer pause, used while clients are writing
)

// A scanThrottle periodically pauses a long scan so that it does not starve client
// requests of CPU.
type scanThrottle struct {
	writes     *atomic.Uint64 // the keyspace's count of local writes
	lastWrites uint64         // value of writes at the last pause
	sliceStart time.Time
}

// start begins a new slice of work. Call it when the scan starts or resumes.
func (b *scanThrottle) start() { b.sliceStart = time.Now() }

// maybePause sleeps if the current slice of work is used up. It returns ctx.Err().
func (b *scanThrottle) maybePause(ctx context.Context) error {
	if time.Since(b.sliceStart) < scanSlice {
		return ctx.Err()
	}
	pause := scanPause
	if writes := b.writes.Load(); writes != b.lastWrites {
		pause, b.lastWrites = scanPauseBusy, writes
	}
	if err := wait.Sleep(ctx, pause); err != nil {
		return err
	}
	b.start()
	return nil
}

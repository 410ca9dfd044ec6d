// Package unreadtest lets the tests of endpoints observe an [unread.Budget]. The node under test
// must have a memory limit, and should run in virtual time.
package unreadtest

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/internal/base/unread"
)

// TakeTurns takes all turns for large scans that are free. It returns how many were in use already.
func TakeTurns(b *unread.Budget) (inUse int, release func()) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	scans := make([]unread.Scan, unread.MaxScans)
	for i := range scans {
		scans[i].Add(unread.MinEncodingSize)
		if b.AwaitTurn(ctx, &scans[i]) != nil {
			inUse++
		}
	}
	return inUse, func() {
		for i := range scans {
			scans[i].End()
		}
	}
}

// TurnsInUse returns the number of scans that have a turn.
func TurnsInUse(b *unread.Budget) int {
	inUse, release := TakeTurns(b)
	release()
	return inUse
}

package unread

import (
	"errors"
	"fmt"
)

// readDivisor is the memory limit divided by the size of the largest read that stays within it. A read
// needs several times its size, for its values and their encoding, and others are in progress beside it.
const readDivisor = 10

// ErrLargeRead means that a read was rejected because of [Budget.LimitReads].
var ErrLargeRead = errors.New("the result is too large for this node's memory limit")

// CheckRead reports whether a read that has collected size bytes for one reply may continue. Unless
// b.LimitReads is set, it always may.
func (b *Budget) CheckRead(size int) error {
	limit := b.MaxMemory() / readDivisor
	switch {
	case limit <= 0 || int64(size) <= limit:
		return nil
	case b.LimitReads:
		return fmt.Errorf("%w: it exceeds %d MiB, and limit-reads is set; read fewer keys at a time, or raise max-memory", ErrLargeRead, limit>>20)
	}
	b.LargeRead(limit)
	return nil
}

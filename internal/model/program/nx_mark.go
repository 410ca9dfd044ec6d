package program

import "bytes"

// NXMark is the LockIndex of a key that Redis's SET NX or SETNX has written. With a TTL, which may follow
// in another command, that is how Redis clients take a lock, and no repair may touch the key.
const NXMark = 1

// MayRenewLock reports whether [Step.RenewsLock] is true for some entry.
func (s *Step) MayRenewLock() bool {
	return s.Op == OpSet && s.LockIndex == 0 && s.Expiry.Kind != Never
}

// RenewsLock reports whether s sets the value of the lock e again, with a TTL. Such a step must be given
// the NXMark, which it would otherwise clear.
func (s *Step) RenewsLock(e *Entry) bool {
	return s.MayRenewLock() && e.LockIndex == NXMark && e.Expires != 0 && bytes.Equal(e.Value, s.Value)
}

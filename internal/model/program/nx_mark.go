package program

import "bytes"

// NXMark is the LockIndex of a key that Redis's SET NX or SETNX has written. With a TTL, which may follow
// in another command, that is how Redis clients take a lock, and no repair may touch the key.
const NXMark = 1

// RenewedMark replaces NXMark if a plain SET writes the same value again. The key may be a lock that is held, but
// is more often data, so a repair restores it if it is missing.
const RenewedMark = 2

// MayRenewLock reports whether [Step.RenewsLock] is true for some entry.
func (s *Step) MayRenewLock() bool {
	return s.Op == OpSet && s.LockIndex == 0 && s.Expiry.Kind != Never
}

// RenewsLock reports whether s sets the value of the lock e again, with a TTL. Such a step must be given
// a mark, because it would otherwise clear that of e.
func (s *Step) RenewsLock(e *Entry) bool {
	return s.MayRenewLock() && (e.LockIndex == NXMark || e.LockIndex == RenewedMark) && e.Expires != 0 && bytes.Equal(e.Value, s.Value)
}

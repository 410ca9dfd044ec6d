package swim

import (
	"reflect"

	"github.com/hashicorp/memberlist"
)

// memberlist's queue (as of version 0.7.0) restarts its IDs whenever it is empty for a moment, also while it replaces
// or requeues a message. A later message with the same ID and size then overwrites that one. If this hits a suspicion or
// a refutation at its only source, a healthy member is declared dead.

// protectQueue keeps the queue of m from ever being empty. The queue is private, so this reports false if a
// different version of the library has none.
func protectQueue(m *memberlist.Memberlist) bool {
	field := reflect.ValueOf(m).Elem().FieldByName("broadcasts")
	if !field.IsValid() || field.Type() != reflect.TypeFor[*memberlist.TransmitLimitedQueue]() || field.IsNil() {
		return false
	}
	(*memberlist.TransmitLimitedQueue)(field.UnsafePointer()).QueueBroadcast(unsendable{})
	return true
}

// unsendable is a message that fits in no packet, and so never leaves the queue.
type unsendable struct{}

var oversized [2 * maxPacketSize]byte

func (unsendable) Message() []byte                       { return oversized[:] }
func (unsendable) Invalidates(memberlist.Broadcast) bool { return false }
func (unsendable) Finished()                             {}
func (unsendable) UniqueBroadcast()                      {}

package op

// A StrongSpec describes one kind of primitive call on a strong keyspace. It refines the
// Spec of client.OpStrong, which all kinds share. The zero StrongSpec stands for an unknown
// kind, which is treated as a write.
type StrongSpec struct {
	Name   string // the name of the kind's constant, in words
	Effect Effect // Varies requires the scope StrongTxn or StrongProgram
	Scope  StrongScope
	Retry  Retry
	Flags  StrongFlags
}

// Has reports whether the kind has the flag f.
func (s StrongSpec) Has(f StrongFlags) bool { return s.Flags&f != 0 }

// A StrongScope says which permissions a strong call requires. Unless stated otherwise, a
// read requires read permission and a write requires write permission.
type StrongScope uint8

const (
	StrongTxn         StrongScope = iota + 1 // the keys of StrongCall.Txn
	StrongProgram                            // the keys of StrongCall.Program
	StrongRange                              // the keys in StrongCall.Range
	StrongName                               // the lock, election or pool StrongCall.Name, which counts as a key
	StrongKeyspace                           // the whole keyspace
	StrongAdmin                              // admin permission on the keyspace
	StrongAnyReadable                        // read permission on any part of the keyspace, for a call that is not tied to a key
	StrongAnyWritable                        // write permission on any part; the keyspace then checks who owns the lease session
)

// A Retry says what makes it safe to repeat a strong call after an unknown outcome.
type Retry uint8

const (
	// Idempotent calls can be repeated as they are.
	Idempotent Retry = iota + 1
	// Deduplicated calls need a request ID if they write. A client.Strong assigns one.
	Deduplicated
)

// StrongFlags are the optional properties of a kind of strong call.
type StrongFlags uint8

const (
	// RaisesWatermark marks calls whose reply has a revision of the keyspace. Later local
	// reads through the same node reflect at least that revision.
	RaisesWatermark StrongFlags = 1 << iota
	// RouterRetries marks writes that endpoints send without a request ID. A node that
	// forwards such a write assigns an ID, and retries the write.
	RouterRetries
	// NeedsPrograms marks calls that fail with client.ErrNotUpgraded until all members
	// support strong.ProgramProtocol.
	NeedsPrograms
)

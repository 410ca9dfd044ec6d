// Package program defines the atomic programs of strong keyspaces, and evaluates them.
//
// A [Program] is a list of steps that run in order as one Raft command. Each step sees
// the writes of the earlier ones, and has its own [Result]. Protocol endpoints translate
// a Redis command, a MULTI block or a Consul transaction into a program, so the state
// machine needs no code for those protocols.
//
// The package is pure. [Evaluate] runs a program against a read-only [View] and returns
// its writes, which the state machine commits. A script interpreter instead runs each call
// of a script against a [WriteBuffer]. It then proposes [WriteBuffer.Effects], a program that
// repeats the writes if nothing that the script read has changed.
//
// All replicas must evaluate a program identically. Changing the encoding, a limit or
// the behavior of a step therefore requires a new feature level in package machine.
package program

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Limits of a program.
const (
	MaxSteps   = 1 << 16  // steps plus guards
	MaxKey     = 16 << 10 // bytes in a key or a range bound
	MaxValue   = 3 << 19  // bytes in a value
	MaxResult  = 4 << 20  // bytes in all results
	MaxVisited = 1 << 20  // keys that ranges may scan, not counting the keys that they delete
	MaxCopied  = 64 << 20 // bytes in all values that OpAppend and OpAddFloat build
	MaxTime    = 1 << 61  // highest TTL and expiry time, in milliseconds
)

// A fence protects the prefix P from writes; see machine.FenceLevel. It is the key FenceKey+P with
// the LockIndex FenceMark. Only a program can choose a LockIndex, so a put never creates a fence.
const (
	FenceKey  = "~meshkv/fence/"
	FenceMark = 1 << 52
)

// FencedPrefix reports whether an entry is a fence, and returns the prefix that it protects.
func FencedPrefix(key string, lockIndex uint64) (prefix string, isFence bool) {
	if lockIndex != FenceMark {
		return "", false
	}
	return strings.CutPrefix(key, FenceKey)
}

// SetsFence reports whether the step writes a fence.
func (s *Step) SetsFence() bool {
	_, isFence := FencedPrefix(s.Key, s.LockIndex)
	return isFence && s.Op == OpSet
}

// Errors that fail a whole program.
var (
	ErrInvalid  = errors.New("invalid program")
	ErrTooLarge = errors.New("an atomic command may have 65,536 steps, scan 1,048,576 keys, return 4 MiB and build 64 MiB of values")
)

// A Program is a list of steps that run atomically. All of its writes share one
// revision, in which each key changes at most once.
type Program struct {
	Guards []Guard // if any guard fails, no step runs
	Steps  []Step
}

// A Guard requires that no key in a span was written, deleted or expired after the
// revision Since. It also fails if the history that would prove this has been compacted.
type Guard struct {
	Key, End string // as in Step
	Since    uint64
}

// An Op is the operation of a Step. The values are part of the log format.
type Op uint8

// The operations. Each comment names the fields of Step that the operation uses besides
// Key, If, Return, NoValues, Must and Skip.
const (
	// OpGet returns the key or, if End is set, up to Limit keys of the range.
	OpGet Op = iota + 1
	// OpCount sets Result.N to the number of keys in the span. It also serves to test If.
	OpCount
	// OpSet writes Value, Flags, LockIndex, Expiry and Session (or KeepSession).
	OpSet
	// OpDelete deletes the key or, if End is set, the range. Result.N counts the keys.
	OpDelete
	// OpAdd adds N to a decimal 64-bit integer, and returns the sum in Result.N. Like
	// OpAddFloat and OpAppend, it creates a missing key, and changes only the value of an
	// existing one.
	OpAdd
	// OpAddFloat adds the decimal number in Value. Use ReturnNew to get the sum.
	OpAddFloat
	// OpAppend appends Value, and returns the new length in Result.N.
	OpAppend
	// OpExpire replaces the expiry of an existing key with Expiry, subject to When, and
	// detaches the key from its session. A zero Expiry makes the key permanent.
	OpExpire
	// OpAcquire writes Value and Flags, and binds the key to Session. It increments the
	// key's LockIndex unless that session already holds the key. It fails with Unmet if
	// another session holds the key, and with Delayed during a lock delay.
	OpAcquire
	// OpRelease writes Value and Flags, and detaches the key from Session. It fails with
	// Unmet unless that session holds the key.
	OpRelease
)

// A Condition is a requirement on the key of a Step. If it does not hold, the step fails
// with Unmet. Steps on a range have no condition.
type Condition uint8

// The conditions.
const (
	Always        Condition = iota
	IfExists                // the key exists
	IfAbsent                // the key does not exist
	IfMod                   // the key was last written at Step.Mod; 0 means that it does not exist
	IfModOrAbsent           // the key does not exist, or was last written at Step.Mod
	IfSession               // the key exists and is bound to Step.Session
)

// When is a set of requirements of OpExpire. A key without an expiry counts as expiring
// infinitely late.
type When uint8

// The requirements of OpExpire.
const (
	WhenPermanent When = 1 << iota // the key has neither an expiry nor a session
	WhenExpiring                   // the key has an expiry or a session
	WhenLater                      // the new expiry is later than the current one
	WhenEarlier                    // the new expiry is earlier than the current one
)

// Return selects the version of its key that a step returns in Result.Entries.
type Return uint8

// The versions that a step can return. A key that does not exist yields no entry.
const (
	ReturnNothing Return = iota
	ReturnOld            // the key before the step, even if the step fails
	ReturnNew            // the key after the step, if the step succeeds
)

// An Expiry says when a key expires. The zero value means never. An expiry that is not
// in the future deletes the key.
type Expiry struct {
	Kind   ExpiryKind
	Millis int64
}

// An ExpiryKind says how to interpret Expiry.Millis.
type ExpiryKind uint8

// The kinds of expiry.
const (
	Never ExpiryKind = iota
	Keep             // the key keeps its current expiry
	After            // Millis after the program runs
	At               // at the Unix time Millis
)

// A Step is one operation on a key or a range.
type Step struct {
	Op Op
	// Key is the key. If End is set, the step covers the range [Key, End) instead, and an
	// End of "\x00" means no upper bound. Only OpGet, OpCount and OpDelete accept a range.
	Key, End string
	Value    []byte
	N        int64  // the increment of OpAdd
	Limit    uint64 // the most keys that OpGet returns from a range; 0 for all

	If   Condition
	Mod  uint64 // the revision for IfMod and IfModOrAbsent
	When When

	Expiry           Expiry
	Session          uint64
	KeepSession      bool // OpSet leaves the key bound to its current session, if any
	Flags, LockIndex uint64

	Return   Return
	NoValues bool // omit the values from Result.Entries

	// Must aborts the program if the step fails. The remaining steps still report their
	// results, but nothing is written.
	Must bool
	// Skip is the number of following steps that are skipped if the step fails.
	Skip uint64
}

// Writes reports whether the step may modify the keyspace.
func (s *Step) Writes() bool { return s.Op != OpGet && s.Op != OpCount }

// Reads reports whether the step's result may reveal the state of its keys.
func (s *Step) Reads() bool { return s.Op != OpSet || s.If != Always || s.Return != ReturnNothing }

// Writes reports whether the program may modify the keyspace.
func (p *Program) Writes() bool {
	for i := range p.Steps {
		if p.Steps[i].Writes() {
			return true
		}
	}
	return false
}

// AddsData reports whether the program may increase the size of the keyspace's data.
func (p *Program) AddsData() bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Writes() && s.Op != OpDelete && s.Op != OpExpire })
}

// Check validates the program. The error matches ErrInvalid or ErrTooLarge.
func (p *Program) Check() error {
	if len(p.Guards)+len(p.Steps) > MaxSteps {
		return ErrTooLarge
	}
	for _, g := range p.Guards {
		if err := checkSpan(g.Key, g.End); err != nil {
			return err
		}
	}
	for i := range p.Steps {
		if err := p.Steps[i].Check(); err != nil {
			return err
		}
	}
	return nil
}

// Check validates the step. The error matches ErrInvalid.
func (s *Step) Check() error {
	switch {
	case s.Op < OpGet || s.Op > OpRelease || s.If > IfSession || s.When >= WhenEarlier<<1 || s.Return > ReturnNew || s.Expiry.Kind > At:
		return fmt.Errorf("%w: a step has an unknown operation or option", ErrInvalid)
	case s.End != "" && (s.Op != OpGet && s.Op != OpCount && s.Op != OpDelete || s.If != Always || s.Return != ReturnNothing):
		return fmt.Errorf("%w: a range can only be read, counted or deleted, without conditions", ErrInvalid)
	case len(s.Value) > MaxValue:
		return fmt.Errorf("%w: a value must be at most %d bytes, got %d", ErrInvalid, MaxValue, len(s.Value))
	}
	return checkSpan(s.Key, s.End)
}

func checkSpan(key, end string) error {
	if n := max(len(key), len(end)); n == 0 || n > MaxKey {
		return fmt.Errorf("%w: a key must be 1 to %d bytes, got %d", ErrInvalid, MaxKey, n)
	}
	return nil
}

// A Status is the outcome of one step. A step whose status is not OK changes nothing.
type Status uint8

// The outcomes of a step.
const (
	OK           Status = iota
	Unmet               // If or When does not hold, OpExpire found no key, or the session does not hold the key
	Skipped             // an earlier step failed, and its Skip covers this one
	NotInteger          // OpAdd: the key's value is not a 64-bit integer
	NotFloat            // OpAddFloat: the key's value or the increment is not a number
	Overflow            // the sum or the expiry time is out of range
	ValueTooLong        // OpAppend: the value would exceed MaxValue
	NoSession           // Step.Session does not exist
	NotOwner            // Step.Session belongs to another client
	Delayed             // OpAcquire: the key is in the lock delay of its previous holder
)

// A Result is the outcome of one step.
type Result struct {
	Status  Status
	N       int64   // see the operations
	Entries []Entry // the keys that OpGet read, or that Step.Return selected
	More    bool    // Step.Limit cut off further keys
}

// An Entry is one version of a key.
type Entry struct {
	Key              string
	Value            []byte // shared; must not be modified
	Create, Mod      uint64 // revisions at which the key was created and last written
	Session          uint64 // the session that the key is bound to, or 0
	Expires          int64  // Unix milliseconds, comparable with Outcome.Now; 0 for never
	Flags, LockIndex uint64
}

// An Outcome is the result of a program.
type Outcome struct {
	Conflict bool     // a guard failed, so no step ran
	Aborted  bool     // a step with Must failed, so nothing was written
	Now      int64    // when the program ran, in Unix milliseconds
	Results  []Result // one per step; none if Conflict is set
}

package operator

import (
	"fmt"
	"sync"
	"time"
)

// A Rule names a property that must hold throughout a run.
type Rule string

// The rules that the test checks. Each value describes a violation of the rule.
const (
	TwoHolders    Rule = "a lock has two holders"
	WentBack      Rule = "a fencing token or a revision did not grow"
	LostWrite     Rule = "an acknowledged write is lost"
	Unavailable   Rule = "a keyspace is unavailable"
	FalseHealth   Rule = "doctor reports an unhealthy cluster as healthy"
	FalseClaim    Rule = "doctor claims more than it has seen"
	UnsafeAdvice  Rule = "doctor's advice could lose data"
	UselessAdvice Rule = "a suggested command does not clear its warning"
	Stuck         Rule = "a documented procedure does not work"
	Anomaly       Rule = "a workload's checker does not pass"
	Inconclusive  Rule = "a workload's checker cannot decide"
	Diverged      Rule = "replicas do not converge"
	FalseFailure  Rule = "a healthy node is declared failed"
	NotLive       Rule = "a healthy core does not work"
	Unbounded     Rule = "a resource does not level off"
	Incomplete    Rule = "a command succeeds without doing its job"
	OutOfScope    Rule = "a step changes something outside its scope"
	Stale         Rule = "a ready node does not catch up"
	SilentlyStale Rule = "a node that is cut off claims to be up to date"
	NoRecovery    Rule = "a workload does not recover"
)

// A Violation is a broken rule.
type Violation struct {
	Rule   Rule
	Detail string
}

// Violationf returns a violation with a formatted detail.
func Violationf(rule Rule, format string, args ...any) *Violation {
	return &Violation{rule, fmt.Sprintf(format, args...)}
}

func (v *Violation) String() string { return string(v.Rule) + ": " + v.Detail }

// A Concern is the guarantee with which a write was acknowledged.
type Concern int

// The write concerns.
const (
	Local  Concern = iota // eventual keyspace, in the memory of the serving node
	Quorum                // eventual keyspace, on the disks of a majority of the members
	Strong                // strong keyspace
)

// A Call is a successful client request.
type Call struct {
	Keyspace   string
	Node       string // name of the node that served the request
	Start, End time.Time
}

// A Write is an acknowledged put of a key that nothing else writes.
type Write struct {
	Call
	Key      string
	Concern  Concern
	Revision uint64 // set only for a Strong write

	replicated bool      // a node other than the serving one has returned it
	lastRead   time.Time // start of the latest linearizable read that returned it
}

// A Grant is the acquisition of an exclusive lock.
type Grant struct {
	Call
	Lock  string
	Token uint64

	released bool
}

// A lossWindow is a period whose calls the documentation allows to be lost.
type lossWindow struct{ from, to time.Time }

func (w lossWindow) overlaps(c Call) bool { return !c.End.Before(w.from) && !c.Start.After(w.to) }

// An Oracle checks what clients observe. The zero value is ready to use. It is safe
// for concurrent use, and reads no clock.
type Oracle struct {
	mu        sync.Mutex // protects the fields below
	writes    []*Write   // in order of acknowledgement
	grants    []*Grant
	windows   []lossWindow
	crashes   map[string]time.Time // time of each node's latest crash, by node name
	violation *Violation           // the first violation found, or nil
}

// Violation returns the first violation among the recorded writes and grants, or nil.
func (o *Oracle) Violation() *Violation {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.violation
}

// Report records a violation that a client has found by itself.
func (o *Oracle) Report(v *Violation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.violate(v.Rule, "%s", v.Detail)
}

func (o *Oracle) violate(rule Rule, format string, args ...any) {
	if o.violation == nil {
		o.violation = Violationf(rule, format, args...)
	}
}

// Counts returns the numbers of recorded writes and grants.
func (o *Oracle) Counts() (writes, grants int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.writes), len(o.grants)
}

// Acknowledge records a write. A strong write must have a higher revision than all
// writes that ended before it started, even across a loss of data.
func (o *Oracle) Acknowledge(w Write) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, old := range o.writes {
		if w.Concern == Strong && old.Revision >= w.Revision && old.precedes(w.Call) {
			o.violate(WentBack, "keyspace %s: revision %d at %s follows revision %d at %s", w.Keyspace, w.Revision, w.Node, old.Revision, old.Node)
		}
	}
	o.writes = append(o.writes, &w)
}

func (c *Call) precedes(next Call) bool {
	return c.Keyspace == next.Keyspace && !c.End.After(next.Start)
}

// Acquire records a grant. The holder must call release as soon as it learns that it
// has lost the lock, or else before it unlocks.
//
// The lock must have no other holder, except one whose grant may have been lost. The
// fencing token must exceed all earlier ones of the keyspace, without exception.
func (o *Oracle) Acquire(g Grant) (release func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, old := range o.grants {
		sameLock := old.Keyspace == g.Keyspace && old.Lock == g.Lock
		if sameLock && !old.released && !o.mayBeLost(old.Call, time.Time{}) {
			o.violate(TwoHolders, "%s/%s is held through %s with fencing token %d, and through %s with %d", g.Keyspace, g.Lock, old.Node, old.Token, g.Node, g.Token)
		}
		if old.Token >= g.Token && (sameLock || old.precedes(g.Call)) {
			o.violate(WentBack, "keyspace %s: fencing token %d at %s follows %d at %s", g.Keyspace, g.Token, g.Node, old.Token, old.Node)
		}
	}
	o.grants = append(o.grants, &g)
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		g.released = true
	}
}

// AllowLoss permits the loss of the writes and grants that overlap a period: the time
// since a backup that is restored, or the last moments of a destroyed majority.
func (o *Oracle) AllowLoss(from, to time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.windows = append(o.windows, lossWindow{from, to})
}

// Crash permits the loss of the Local writes that a node has served until now, unless
// a read has found them at another node.
func (o *Oracle) Crash(node string, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.crashes == nil {
		o.crashes = make(map[string]time.Time)
	}
	o.crashes[node] = now
}

// mayBeLost reports whether a loss window covers c. Windows that ended before
// survived, a time at which the effect of c still existed, do not count.
func (o *Oracle) mayBeLost(c Call, survived time.Time) bool {
	for _, w := range o.windows {
		if w.overlaps(c) && !survived.After(w.to) {
			return true
		}
	}
	return false
}

// A Read is a list of all keys of a keyspace.
type Read struct {
	Call
	Keys         map[string]bool
	Linearizable bool
}

// CheckRead checks that a read contains every write that was acknowledged before the
// time since, unless its loss was permitted.
//
// The result is not recorded, because a replica of an eventual keyspace may lag. The
// caller decides for how long it repeats such a read.
func (o *Oracle) CheckRead(read Read, since time.Time) *Violation {
	o.mu.Lock()
	defer o.mu.Unlock()
	var missing []*Write
	for _, w := range o.writes {
		switch {
		case w.Keyspace != read.Keyspace:
		case read.Keys[w.Key]:
			w.replicated = w.replicated || read.Node != w.Node
			if read.Linearizable { // a stale replica may still have a write that is lost
				w.lastRead = read.Start
			}
		case !w.End.Before(since), o.mayBeLost(w.Call, w.lastRead):
		case w.Concern == Local && !w.replicated && !w.Start.After(o.crashes[w.Node]):
		default:
			missing = append(missing, w)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	w := missing[0]
	return Violationf(LostWrite, "keyspace %s at %s lacks %d keys; the first is %s, which %s acknowledged at %s",
		read.Keyspace, read.Node, len(missing), w.Key, w.Node, w.End.UTC().Format("15:04:05.000"))
}

// LongestPause returns the longest part of a period in which no strong write was
// acknowledged.
func (o *Oracle) LongestPause(from, to time.Time) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	var longest time.Duration
	for _, w := range o.writes {
		if w.Concern == Strong && w.End.After(from) && !w.End.After(to) {
			longest, from = max(longest, w.End.Sub(from)), w.End
		}
	}
	return max(longest, to.Sub(from))
}

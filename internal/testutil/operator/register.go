package operator

import "slices"

// Absent is the value of a key that does not exist.
const Absent = ""

// Values is a sorted set of values. It is immutable.
type Values []string

// With returns the union of v and the given values.
func (v Values) With(more ...string) Values {
	all := slices.Concat(v, more)
	slices.Sort(all)
	return slices.Compact(all)
}

// A Register models a key that one client writes, and that an operator's commands rewrite. It
// knows which values the key may have once all replicas agree. It is exact as long as each change
// is confirmed before the next one. Otherwise it allows every order of the changes.
type Register struct {
	final     Values // what the replicas may converge on
	visible   Values // what some replica may have now; includes final
	pending   Values // failed writes, which may take effect at any time
	lost      Values // values that the client's node may have lost, and that other replicas may still have
	inFlight  bool   // a change is not confirmed
	rewritten bool   // a command's change is not confirmed
	writes    int
}

// NewRegister returns the model of a key that does not exist.
func NewRegister() *Register { return &Register{final: Values{Absent}, visible: Values{Absent}} }

// Write records an acknowledged write at the client's usual node, which has the client's earlier writes unless it has lost them.
func (r *Register) Write(value string) {
	r.visible, r.final = r.visible.With(value), Values{value}
	if value == Absent { // a delete removes only the values that its node has
		r.final = r.final.With(r.lost...)
	}
	r.Touch()
}

// Overwrite records an acknowledged write at any node, which may lack the latest change.
func (r *Register) Overwrite(value string) {
	r.writes++
	r.Rewrite(func(string) Values { return Values{value} })
}

// Fail records a write whose outcome is unknown.
func (r *Register) Fail(value string) {
	r.pending = r.pending.With(value)
	r.Touch()
}

// Touch records a write that keeps the value that its node has. It can win over a concurrent change.
func (r *Register) Touch() {
	r.writes++
	r.inFlight = true
	if r.rewritten {
		r.final = r.visible
	}
}

// Rewrite records a command that replaces each value v by one of effect(v).
func (r *Register) Rewrite(effect func(v string) Values) {
	var results Values
	for _, v := range r.Visible() {
		results = results.With(effect(v)...)
	}
	r.visible, r.final = r.visible.With(results...), results
	if r.inFlight { // the command's node may lack the latest change
		r.final = r.visible
	}
	r.inFlight, r.rewritten = true, true
}

// AllowLoss permits the loss of the changes that are not confirmed.
func (r *Register) AllowLoss() {
	r.final = r.visible
	if r.inFlight {
		r.lost = r.visible
	}
}

// Confirm records that all replicas have the value.
func (r *Register) Confirm(value string) {
	r.final, r.visible, r.inFlight, r.rewritten = Values{value}, Values{value}, false, false
	r.lost = nil
}

// Abandon records that each failed write has either taken effect, or never will.
func (r *Register) Abandon() {
	r.final, r.visible, r.pending = r.Final(), r.Visible(), nil
}

// Final returns the values on which the replicas may converge.
func (r *Register) Final() Values { return r.final.With(r.pending...) }

// Visible returns the values that some replica may have now.
func (r *Register) Visible() Values { return r.visible.With(r.pending...) }

// Confirmed reports whether all changes are confirmed.
func (r *Register) Confirmed() bool { return !r.inFlight }

// Writes returns the number of the client's writes, failed or not.
func (r *Register) Writes() int { return r.writes }

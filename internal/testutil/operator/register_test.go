package operator

import (
	"slices"
	"strings"
	"testing"
)

func TestRegister(t *testing.T) {
	events := map[string]func(r *Register, value string){
		"write":     (*Register).Write,
		"overwrite": (*Register).Overwrite,
		"fail":      (*Register).Fail,
		"confirm":   (*Register).Confirm,
		"touch":     func(r *Register, _ string) { r.Touch() },
		"lose":      func(r *Register, _ string) { r.AllowLoss() },
		"abandon":   func(r *Register, _ string) { r.Abandon() },
		"append":    func(r *Register, suffix string) { r.Rewrite(func(v string) Values { return Values{v + suffix} }) },
	}
	parse := func(values string) Values { return strings.Split(strings.ReplaceAll(values, "-", Absent), " ") }
	// Each key starts with the confirmed value "a".
	for _, c := range []struct{ name, events, final, visible string }{
		{"a client's writes are ordered", "write=b write=c", "c", "a b c"},
		{"a confirmation drops old values", "write=b confirm=b", "b", "b"},
		{"a command on a confirmed key is exact", "append=x", "ax", "a ax"},
		{"a command may miss the latest write", "write=b append=x", "a ax b bx", "a ax b bx"},
		{"a write may miss the latest command", "append=x write=b", "a ax b", "a ax b"},
		{"a write after a confirmed command is exact", "append=x confirm=ax write=b", "b", "ax b"},
		{"a write at another node replaces a confirmed value", "overwrite=b", "b", "a b"},
		{"writes at two nodes are concurrent", "write=b overwrite=c", "a b c", "a b c"},
		{"a touch keeps the value", "write=b touch", "b", "a b"},
		{"a touch may win over a command", "append=x touch", "a ax", "a ax"},
		{"a failed write may arrive late", "fail=b write=c confirm=c", "b c", "b c"},
		{"a command may see a failed write", "fail=b confirm=a append=x", "ax b bx", "a ax b bx"},
		{"an abandoned write may have arrived", "fail=b abandon", "a b", "a b"},
		{"an abandoned write does not arrive late", "fail=b abandon confirm=a", "a", "a"},
		{"only unconfirmed writes may be lost", "write=b confirm=b write=c lose", "b c", "b c"},
		{"a delete may miss a write that its node has lost", "write=b lose write=c write=", "- a b", "- a b c"},
		{"a put wins over a write that its node has lost", "write=b lose write=c", "c", "a b c"},
		{"a delete after a confirmation is exact", "write=b lose confirm=b write=", "-", "- b"},
		{"a node loses no confirmed write", "lose write=", "-", "- a"},
	} {
		r := NewRegister()
		r.Confirm("a")
		for event := range strings.FieldsSeq(c.events) {
			name, value, _ := strings.Cut(event, "=")
			events[name](r, value)
		}
		if !slices.Equal(r.Final(), parse(c.final)) || !slices.Equal(r.Visible(), parse(c.visible)) {
			t.Errorf("%s: got the final values %v of %v, want [%s] of [%s]", c.name, r.Final(), r.Visible(), c.final, c.visible)
		}
	}
}

// A driver copies registers to remember their state at the time of a backup.
func TestCopyOfRegisterIsIndependent(t *testing.T) {
	r := NewRegister()
	before := *r
	r.Write("a")
	r.Fail("b")
	if r.Writes() != 2 || r.Confirmed() {
		t.Errorf("got %d writes, confirmed: %t; want 2 that are not confirmed", r.Writes(), r.Confirmed())
	}
	if !slices.Equal(before.Visible(), Values{Absent}) || before.Writes() != 0 || !before.Confirmed() {
		t.Errorf("the copy has changed to %+v", before)
	}
}

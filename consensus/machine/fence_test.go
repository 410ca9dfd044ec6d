package machine

import (
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

func TestFence(t *testing.T) {
	const fence = program.FenceKey + "app/"
	run := func(steps ...program.Step) *Run { return &Run{Program: &program.Program{Steps: steps}} }
	set := func(key string) program.Step { return program.Step{Op: program.OpSet, Key: key} }
	raise := func(key string) program.Step {
		return program.Step{Op: program.OpSet, Key: key, LockIndex: program.FenceMark}
	}
	remove := func(s Span) *Txn { return &Txn{Then: []Op{&Delete{Span: s}}} }

	r := newReplicaPair(t)
	r.must(puts("app/a", program.FenceKey+"a")) // an ordinary key, which fences nothing
	r.mustFail(run(raise(fence)), ErrLevel)
	r.must(&Raise{FenceLevel})
	stamped := func(b Body) error {
		r.index++
		cmd := Stamp(Time{Clock: 1}, encode(t, Command{Body: b}))
		r.twin.Apply(r.index, cmd)
		return r.m.Apply(r.index, cmd).Err
	}
	wantErr(t, stamped(run(raise(fence))), nil)
	r.restoreTwin()
	for name, c := range map[string]struct {
		body Body
		want error
	}{
		"put":                      {puts("app/b"), ErrFenced},
		"put of the prefix":        {puts("app/"), ErrFenced},
		"put of the fence":         {puts(fence), ErrFenced},
		"delete of nothing":        {remove(Span{Key: "app/missing"}), ErrFenced},
		"delete around":            {remove(Prefix("a")), ErrFenced},
		"delete of the fence":      {remove(Prefix("~")), ErrFenced},
		"program":                  {run(set("other"), set("app/b")), ErrFenced},
		"program that reads":       {run(program.Step{Op: program.OpCount, Key: "app/a"}, set("other")), ErrFenced},
		"program of a neighbor":    {run(raise(program.FenceKey+"db/"), set("app/b")), ErrFenced},
		"neighbors":                {puts("app", "app0"), nil},
		"delete up to":             {remove(Span{"a", "app/"}), nil},
		"delete from the end":      {remove(Span{"app0", "b"}), nil},
		"program of the fence":     {run(raise(fence), set("app/c")), nil},
		"program without the mark": {run(set(fence)), ErrFenced},
		"delete of a lookalike":    {remove(Span{Key: program.FenceKey + "a"}), nil},
	} {
		if err := stamped(c.body); err != c.want {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	wantErr(t, stamped(run(raise(fence), program.Step{Op: program.OpDelete, Key: fence})), nil)
	wantErr(t, stamped(puts("app/b")), nil)
	r.checkEqual()
}

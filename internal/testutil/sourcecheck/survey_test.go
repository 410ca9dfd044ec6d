package main

import (
	"strings"
	"testing"
)

// A tree maps file names to their declarations.
type tree map[string]string

func (files tree) survey(t *testing.T) *survey {
	t.Helper()
	s := newSurvey()
	for name, decls := range files {
		if err := s.add(name, strings.NewReader("package p\n"+decls)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// wantReport checks for exactly one report that contains want, or for none if want is empty.
func wantReport(t *testing.T, before, after tree, want string) {
	t.Helper()
	got := after.survey(t).regressions(before.survey(t))
	if want == "" && len(got) == 0 {
		return
	}
	if want == "" || len(got) != 1 || !strings.Contains(got[0], want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRules(t *testing.T) {
	const header, text, fsync = "its own line", "errors.Is", "durable.SyncFile"
	for _, c := range []struct{ code, want string }{
		{`if err := f(); err != nil {}`, ""},
		{`if p.n++; p.n > 3 {}`, ""},
		{`if v, _ := f(); v.ok {}`, ""},
		{`if p.n++; p.done {}`, header},
		{`if f(); done {}`, header},
		{`if n = 1; p.n > 0 {}`, header},
		{`if a {} else if x = 1; b {}`, header},

		{`log("failed: " + err.Error())`, ""},
		{`if err := future.Error(); err == io.EOF {}`, ""},
		{`_ = future.Error() != nil`, ""},
		{`_ = strings.Contains(name, "x")`, ""},
		{`_ = strings.Contains(err.Error(), "x")`, text},
		{`_ = strings.HasPrefix(line, ErrX.Error()+": ")`, text},
		{`_ = strings.Contains(fmt.Sprint(err), "x")`, text},
		{`s := strings.ToLower(err.Error()); _ = s == "x"`, text},
		{`_ = re.MatchString(err.Error())`, text},
		{`_ = strings.Fields(err.Error())`, text},
		{`switch err.Error() {}`, text},
		{`_ = strings.HasSuffix(display.OneLine(err.Error()), "x")`, text},

		{`files.Sync(ctx)`, ""},
		{`f.Sync()`, fsync},
		{`syscall.Fdatasync(fd)`, fsync},
	} {
		t.Run(c.code, func(t *testing.T) {
			wantReport(t, nil, tree{"a.go": "func f() {" + c.code + "}"}, c.want)
		})
	}
}

func TestOnlyNewCodeIsReported(t *testing.T) {
	const old = "func f() { if g(); done {} }\n"
	methods := func(n int) tree { return tree{"p/a.go": strings.Repeat("func (*T[K]) m() {}\n", n)} }
	for _, c := range []struct {
		name          string
		before, after tree
		want          string
	}{
		{"moved", tree{"a.go": old}, tree{"b.go": "\n" + old}, ""},
		{"copied", tree{"a.go": old}, tree{"a.go": old, "b.go": old}, "b.go:2"},
		{"changed", tree{"a.go": old}, tree{"a.go": "func f() { if g(); !done {} }"}, "a.go:2"},
		{"header in a test", nil, tree{"a_test.go": old}, "a_test.go:2"},
		{"message in a test", nil, tree{"a_test.go": `var _ = err.Error() == "x"`}, ""},
		{"small type grows", methods(1), methods(100), ""},
		{"type becomes large", methods(99), methods(101), "p.T has 101 methods, but may have 100"},
		{"large type stays", methods(150), methods(150), ""},
		{"large type grows", methods(150), methods(151), "p.T has 151 methods, but may have 150"},
	} {
		t.Run(c.name, func(t *testing.T) { wantReport(t, c.before, c.after, c.want) })
	}
}

func TestErrorTextInWholeTree(t *testing.T) {
	const (
		search = `func search(n int, s string) bool { return strings.HasSuffix(s, "x") }` + "\n"
		text   = `func text(err error) string { return err.Error() }` + "\n"
		direct = `var _ = err.Error() == "x"`
	)
	for _, c := range []struct {
		name  string
		files tree
		want  string
	}{
		{"old code", tree{"a.go": direct}, "a.go:2"},
		{"the one file", tree{errorTextFile: direct}, ""},
		{"beside the one file", tree{"internal/base/oldmessage/more.go": direct}, "more.go:2"},
		{"passed on", tree{"a.go": search + text + `var _ = search(1, text(err))`}, "a.go:2"},
		{"passed to a method", tree{"a.go": `func (T) m(s string) { _ = s == "x" }; func f() { t.m(err.Error()) }`}, "a.go:2"},
		{"returned by a method", tree{"a.go": `func (T) m() string { return err.Error() }; var _ = t.m() == "x"`}, "a.go:2"},
		{"other text passed on", tree{"a.go": search + text + `var _ = search(len(text(err)), name)`}, ""},
	} {
		t.Run(c.name, func(t *testing.T) { wantReport(t, c.files, c.files, c.want) })
	}
}

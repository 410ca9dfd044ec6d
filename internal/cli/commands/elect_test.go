package commands

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// An observer of an election sees a new leader, a changed value, and the resignation.
func TestObserve(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for form, want := range map[string][]string{
			"table": {"no leader", "leader   one  (token 1)", "leader   two  (token 1)", "no leader"},
			"raw":   {"", "one", "two", ""},
			"json": {
				`{"leader":"","known":true}`, `{"leader":"SESSION","value":"one","token":1,"known":true}`,
				`{"leader":"SESSION","value":"two","token":1,"known":true}`, `{"leader":"","known":true}`,
			},
		} {
			n, s := newMemoryStrong(t)
			observer := fakeCommand(t, n, "elect", "s/leader", "--observe", "-o", form).start()
			next := func(want string) {
				t.Helper()
				if got := observer.stdout.nextLine(t); got != want {
					t.Errorf("%s: got %q, want %q", form, got, want)
				}
			}
			next(want[0])
			l, err := s.Campaign(t.Context(), "leader", []byte("one"), nil)
			if err != nil {
				t.Fatal(err)
			}
			session := l.Session().String()
			next(strings.Replace(want[1], "SESSION", session, 1))
			if err := l.Proclaim(t.Context(), []byte("two")); err != nil {
				t.Fatal(err)
			}
			next(strings.Replace(want[2], "SESSION", session, 1))
			if err := l.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
			next(want[3])
			if r := observer.interrupt(); r.code != codeInterrupted || r.stderr != "meshkv: interrupted\n" {
				t.Errorf("%s: got %+v", form, r)
			}
		}
	})
}

func TestLeaderUnknown(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		leader client.Leader
		want   string
	}{
		{client.Leader{}, "unknown  (no quorum; there was no leader)\n"},
		{client.Leader{Elected: true, Value: []byte("\x1b[2J"), Token: 4}, `unknown  (no quorum; the last leader was \x1b[2J, token 4)` + "\n"},
	} {
		var out strings.Builder
		if err := printLeader(&out, formatTable, c.leader); err != nil || out.String() != c.want {
			t.Errorf("got %q, %v; want %q", out.String(), err, c.want)
		}
	}
}

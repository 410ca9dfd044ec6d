package operator

import (
	"reflect"
	"testing"
	"time"
)

func at(second int) time.Time { return time.Unix(int64(second), 0) }

func call(node string, start, end int) Call { return Call{"ks", node, at(start), at(end)} }

func ruleOf(v *Violation) Rule {
	if v == nil {
		return ""
	}
	return v.Rule
}

func TestOracleChecksGrantsAndRevisions(t *testing.T) {
	grant := func(lock string, token uint64, start, end int) Grant {
		return Grant{Call: call("s1", start, end), Lock: lock, Token: token}
	}
	write := func(revision uint64, start, end int) Write {
		return Write{Call: call("s1", start, end), Concern: Strong, Revision: revision}
	}
	for name, tc := range map[string]struct {
		history func(*Oracle)
		want    Rule
	}{
		"handover":    {func(o *Oracle) { o.Acquire(grant("a", 1, 1, 2))(); o.Acquire(grant("a", 2, 1, 3)) }, ""},
		"two locks":   {func(o *Oracle) { o.Acquire(grant("a", 2, 1, 2)); o.Acquire(grant("b", 1, 1, 3)) }, ""},
		"two holders": {func(o *Oracle) { o.Acquire(grant("a", 1, 1, 2)); o.Acquire(grant("a", 2, 3, 4)) }, TwoHolders},
		"the first grant may be lost": {func(o *Oracle) {
			o.Acquire(grant("a", 1, 1, 2))
			o.AllowLoss(at(2), at(3))
			o.Acquire(grant("a", 2, 4, 5))
		}, ""},
		"the first grant precedes the loss": {func(o *Oracle) {
			o.Acquire(grant("a", 1, 1, 2))
			o.AllowLoss(at(3), at(4))
			o.Acquire(grant("a", 2, 5, 6))
		}, TwoHolders},
		"a waiter gets a lower token": {func(o *Oracle) { o.Acquire(grant("a", 2, 1, 2))(); o.Acquire(grant("a", 1, 1, 3)) }, WentBack},
		"a token repeats after a loss": {func(o *Oracle) {
			o.Acquire(grant("a", 1, 1, 2))()
			o.AllowLoss(at(0), at(3))
			o.Acquire(grant("b", 1, 4, 5))
		}, WentBack},
		"concurrent writes":  {func(o *Oracle) { o.Acknowledge(write(3, 1, 3)); o.Acknowledge(write(2, 2, 4)) }, ""},
		"a revision repeats": {func(o *Oracle) { o.Acknowledge(write(3, 1, 2)); o.Acknowledge(write(3, 3, 4)) }, WentBack},
	} {
		var o Oracle
		tc.history(&o)
		if got := o.Violation(); ruleOf(got) != tc.want {
			t.Errorf("%s: got %v, want %q", name, got, tc.want)
		}
	}
}

// In each case s1 acknowledges a write from second 10 to 11, and a later read lacks it.
func TestOracleChecksReads(t *testing.T) {
	seenAt := func(o *Oracle, node string, second int) {
		o.CheckRead(Read{call(node, second, second), map[string]bool{"k": true}, node != "stale"}, at(second))
	}
	for name, tc := range map[string]struct {
		concern Concern
		since   int
		history func(*Oracle)
		want    Rule
	}{
		"no excuse":                {Strong, 50, func(*Oracle) {}, LostWrite},
		"concurrent with the read": {Strong, 11, func(*Oracle) {}, ""},
		"after the backup":         {Strong, 50, func(o *Oracle) { o.AllowLoss(at(5), at(20)) }, ""},
		"in flight at the loss":    {Strong, 50, func(o *Oracle) { o.AllowLoss(at(9), at(10)) }, ""},
		"before the backup":        {Strong, 50, func(o *Oracle) { o.AllowLoss(at(12), at(20)) }, LostWrite},
		"after the restore":        {Strong, 50, func(o *Oracle) { o.AllowLoss(at(5), at(9)) }, LostWrite},
		"seen before the loss":     {Strong, 50, func(o *Oracle) { seenAt(o, "s2", 12); o.AllowLoss(at(5), at(20)) }, ""},
		"seen after the loss":      {Strong, 50, func(o *Oracle) { o.AllowLoss(at(5), at(20)); seenAt(o, "s2", 21) }, LostWrite},
		"seen in a stale replica":  {Strong, 50, func(o *Oracle) { o.AllowLoss(at(5), at(20)); seenAt(o, "stale", 21) }, ""},
		"local, no crash":          {Local, 50, func(*Oracle) {}, LostWrite},
		"local, crashed":           {Local, 50, func(o *Oracle) { seenAt(o, "s1", 12); o.Crash("s1", at(20)) }, ""},
		"local, crashed earlier":   {Local, 50, func(o *Oracle) { o.Crash("s1", at(9)) }, LostWrite},
		"local, another crashed":   {Local, 50, func(o *Oracle) { o.Crash("s2", at(20)) }, LostWrite},
		"local, replicated":        {Local, 50, func(o *Oracle) { seenAt(o, "s2", 12); o.Crash("s1", at(20)) }, LostWrite},
		"quorum, crashed":          {Quorum, 50, func(o *Oracle) { o.Crash("s1", at(20)) }, LostWrite},
	} {
		var o Oracle
		o.Acknowledge(Write{Call: call("s1", 10, 11), Key: "k", Concern: tc.concern})
		tc.history(&o)
		if got := o.CheckRead(Read{Call: call("s3", 50, 51)}, at(tc.since)); ruleOf(got) != tc.want {
			t.Errorf("%s: got %v, want %q", name, got, tc.want)
		}
		if got := o.CheckRead(Read{Call: Call{"other", "s3", at(50), at(51)}}, at(50)); got != nil {
			t.Errorf("%s: a read of another keyspace: got %v", name, got)
		}
	}
}

func TestLongestPause(t *testing.T) {
	var o Oracle
	for i, end := range []int{2, 3, 9, 10} {
		o.Acknowledge(Write{Call: call("s1", end-1, end), Concern: Strong, Revision: uint64(i + 1)})
		o.Acknowledge(Write{Call: call("s1", end+2, end+3), Concern: Quorum})
	}
	for _, tc := range []struct{ from, to, want int }{{0, 10, 6}, {0, 3, 2}, {5, 10, 4}, {0, 30, 20}, {4, 5, 1}} {
		if got := o.LongestPause(at(tc.from), at(tc.to)); got != time.Duration(tc.want)*time.Second {
			t.Errorf("from %d to %d: got %v, want %ds", tc.from, tc.to, got, tc.want)
		}
	}
}

func TestProblems(t *testing.T) {
	both, voter := []string{"s1", "s2"}, []Voter{{"ks", "s2", "disk"}}
	for name, tc := range map[string]struct {
		facts Facts
		want  int
	}{
		"healthy":             {Facts{Running: both, Voters: voter, Destroyed: map[string]bool{"former": true}}, 0},
		"a member is down":    {Facts{Running: both, Down: []string{"a3"}}, 1},
		"a wrong clock":       {Facts{Running: both, WrongClocks: both[:1]}, 1},
		"the only clock":      {Facts{Running: both[:1], WrongClocks: both[:1]}, 0},
		"a wiped voter":       {Facts{Running: both, Voters: voter, Destroyed: map[string]bool{"disk": true}}, 1},
		"a voter that's gone": {Facts{Running: both[:1], Voters: voter}, 1},
	} {
		if got := tc.facts.Problems(); len(got) != tc.want {
			t.Errorf("%s: got %q, want %d problems", name, got, tc.want)
		}
	}
}

func TestSuggestedCommands(t *testing.T) {
	for message, want := range map[string][][]string{
		"run 'systemctl start meshkv' on s1":                  nil,
		"start it. If it is gone: meshkv force-leave s1.lan":  {{"force-leave", "s1.lan"}},
		"run: meshkv recover. That can lose writes":           {{"recover"}},
		`run 'meshkv ca rotate --finish' or "meshkv recover"`: {{"ca", "rotate", "--finish"}, {"recover"}},
	} {
		if got := SuggestedCommands(message); !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %q, want %q", message, got, want)
		}
	}
}

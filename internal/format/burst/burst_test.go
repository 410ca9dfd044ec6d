package burst

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

var start = time.Date(2026, 1, 2, 15, 0, 0, 0, time.UTC)

func at(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }

func group(changes []client.PastChange) (lines []string) {
	slices.SortStableFunc(changes, func(a, b client.PastChange) int { return b.Time.Compare(a.Time) })
	g := NewGrouper("ks", 4)
	for _, c := range changes {
		g.Add(c)
	}
	for _, b := range g.Bursts(client.Past{Node: "keeper", At: start}) {
		lines = append(lines, b.Summary+" | "+b.Command)
	}
	return lines
}

// A mistake is found among steady deletes of the same node, and behind many newer changes.
func TestMistakeAmongHealthyWrites(t *testing.T) {
	var changes []client.PastChange
	for i := range 1000 {
		changes = append(changes,
			client.PastChange{Key: fmt.Sprint("queue/", i), Time: at(100*i + 50), Origin: "n1"},
			client.PastChange{Key: fmt.Sprint(i, ":session"), Time: at(5000 + i/100), Origin: "n1"},
			client.PastChange{Key: "it's\n", Time: at(200_000 + 2000*i), Origin: "n2", Client: "ci", New: &client.PastValue{}})
	}
	want := []string{
		`1 put of it's\n by ci at n2 | meshkv undo $'ks/it\047s\012' --exact --since 2026-01-02T15:36:38.000Z@keeper --until 2026-01-02T15:36:38.000Z --client ci --node n2`,
		`1 put of it's\n by ci at n2 | meshkv undo $'ks/it\047s\012' --exact --since 2026-01-02T15:36:36.000Z@keeper --until 2026-01-02T15:36:36.000Z --client ci --node n2`,
		"1,000 deletes under queue/ in 1m39.9s at n1; it may have started earlier | meshkv undo ks/queue/ --since 2026-01-02T15:00:00.050Z@keeper --until 2026-01-02T15:01:39.950Z --deletes --node n1",
		"1,000 deletes at n1 | meshkv undo ks/ --since 2026-01-02T15:00:05.000Z@keeper --until 2026-01-02T15:00:05.009Z --deletes --node n1",
	}
	if got := group(changes); !slices.Equal(got, want) {
		t.Errorf("got\n%q\nwant\n%q", got, want)
	}
}

// The command for keys outside any directory must not select the whole keyspace needlessly.
func TestCommandForTopLevelKeys(t *testing.T) {
	got := group([]client.PastChange{{Key: "user-é", Time: at(5000)}, {Key: "user-è", Time: at(5001)}})
	want := "2 deletes under user- | meshkv undo ks/user- --since 2026-01-02T15:00:05.000Z@keeper --until 2026-01-02T15:00:05.001Z --deletes"
	if !slices.Equal(got, []string{want}) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Undoing only the puts, or only the deletes, would not restore keys that a client has rewritten.
// An expiry is no mistake.
func TestRewriteHasOneCommand(t *testing.T) {
	v := new(client.PastValue)
	got := group([]client.PastChange{
		{Key: "app/a", Time: at(5000), Client: "ci", Old: v}, {Key: "app/b", Time: at(5000), Client: "ci", Old: v},
		{Key: "app/a", Time: at(5100), Client: "ci", New: v},
		{Key: "cache", Time: at(9001), Old: &client.PastValue{Expires: at(9000)}},
	})
	want := "2 deletes and 1 put under app/ by ci | meshkv undo ks/app/ --since 2026-01-02T15:00:05.000Z@keeper --until 2026-01-02T15:00:05.100Z --client ci"
	if !slices.Equal(got, []string{want}) {
		t.Errorf("got %q, want %q", got, want)
	}
}

package replica

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/consensus/machine"
)

func TestOverlapAgreesWithEnumeration(t *testing.T) {
	keys := strings.Fields("a b c d e f")
	spans := rapid.Custom(func(t *rapid.T) (list []machine.Span) {
		for _, first := range slices.Sorted(slices.Values(rapid.SliceOfN(rapid.IntRange(0, 4), 0, 3).Draw(t, "keys"))) {
			list = append(list, machine.Span{Key: keys[first], End: rapid.SampledFrom(append([]string{"", "", "\x00"}, keys[first+1:]...)).Draw(t, "end")})
		}
		return list
	})
	covers := func(list []machine.Span, key string) bool {
		return slices.ContainsFunc(list, func(s machine.Span) bool { return key == s.Key || key > s.Key && (s.End == "\x00" || key < s.End) })
	}
	rapid.Check(t, func(t *rapid.T) {
		a, b := spans.Draw(t, "a"), spans.Draw(t, "b")
		want := slices.ContainsFunc(keys, func(key string) bool { return covers(a, key) && covers(b, key) })
		if got := overlap(a, b); got != want {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}

func TestReservationsAndProposalsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r reservations
		put := func(client, key string) []byte {
			c := machine.Command{Request: machine.Request{Client: client, Number: 1}, Body: &machine.Txn{Then: []machine.Op{&machine.Put{Key: key}}}}
			cmd, err := c.AppendBinary(nil)
			if err != nil {
				t.Fatal(err)
			}
			return cmd
		}
		passed := make(chan string, 8)
		propose := func(client, key string) (applied chan struct{}) {
			applied = make(chan struct{})
			go func() {
				turn, err := r.admit(t.Context(), put(client, key))
				defer r.finish(turn)
				if err == nil {
					passed <- client + " proposes"
					<-applied
				}
			}()
			return applied
		}
		reserve := func(client, key string, ttl time.Duration) {
			go func() {
				if r.reserve(t.Context(), put(client, key), ttl) == nil {
					passed <- client + " reserves"
				}
			}()
		}
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			var got []string
			for len(passed) > 0 {
				got = append(got, <-passed)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Fatalf("got %q, want %q", got, want)
			}
		}

		first := propose("w1", "k")
		expect("w1 proposes")
		reserve("s1", "k", time.Second)
		expect() // waits for the write in flight
		second := propose("w2", "k")
		expect()
		reserve("s2", "k", time.Hour)
		close(propose("other", "unrelated"))
		expect("other proposes")

		close(first)
		expect("s1 reserves")
		commit := propose("s1", "k")
		expect("s1 proposes")
		close(commit)
		expect("w2 proposes") // before s2, which arrived later
		close(second)
		expect("s2 reserves")

		close(propose("w3", "k"))
		expect()
		time.Sleep(maxReservationTTL) // s2 never commits
		expect("w3 proposes")

		reserve("s3", "k", time.Second)
		expect("s3 reserves")
		close(propose("w4", "k"))
		expect()
		reserve("s3", "k", 0)
		expect("s3 reserves", "w4 proposes")
	})
}

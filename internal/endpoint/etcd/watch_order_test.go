package etcd

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
)

// A modelWatch computes the events that one watch must deliver, by scanning the whole
// history.
type modelWatch struct {
	key                string // the only key in its range
	start, explicit    uint64 // the first revision to deliver; explicit is 0 if the client gave none
	noPuts, noDeletes  bool
	from               uint64 // the revision from which its follower polls next
	got                []string
	created, cancelled bool
}

func (m *modelWatch) want(history []client.StrongChange, upTo uint64) (out []string) {
	for i := range history {
		c := &history[i]
		if c.Key == m.key && c.Revision >= m.start && c.Revision <= upTo && !(c.Next != nil && m.noPuts) && !(c.Next == nil && m.noDeletes) {
			out = append(out, fmt.Sprint(c.Revision, c.Key, c.Next != nil))
		}
	}
	return out
}

// changesOf returns the changes to key that a follower would receive for the revisions
// from to upTo.
func changesOf(history []client.StrongChange, key string, from, upTo uint64) (out []client.StrongChange) {
	for _, c := range history {
		if c.Key == key && c.Revision >= from && c.Revision <= upTo {
			out = append(out, c)
		}
	}
	return out
}

// Watches of one stream are created, fed and canceled in random order. Each must
// deliver its events once and in order. A progress notification must follow all events
// up to its revision, and promptly.
func TestWatchOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		o := newWatchOrder()
		var history []client.StrongChange
		now, asked := uint64(1), uint64(0)
		all := make(map[int64]*modelWatch)
		refused := false // progress was requested while there was no watch, or one with a future start
		shown := func() {
			for _, a := range o.take() {
				rev := uint64(a.Header.Revision)
				if a.WatchId == allWatches {
					if rev == 0 || len(a.Events) > 0 {
						t.Fatalf("notice %v", a)
					}
					for id, m := range all {
						if want := m.want(history, rev); !m.cancelled && (len(m.got) < len(want) || rev < m.explicit) {
							t.Fatalf("progress %d, and watch %d from %d has shown %q of %q", rev, id, m.start, m.got, want)
						}
					}
					if rev >= asked {
						asked = 0
					}
					continue
				}
				m := all[a.WatchId]
				if m == nil || m.cancelled || m.created == a.Created {
					t.Fatalf("answer %v out of order", a)
				}
				m.created, m.cancelled = true, a.Canceled
				for _, ev := range a.Events {
					m.got = append(m.got, fmt.Sprint(ev.Kv.ModRevision, string(ev.Kv.Key), ev.Type == mvccpb.PUT))
					if uint64(ev.Kv.ModRevision) > rev {
						t.Fatalf("event %v in an answer of revision %d", ev, rev)
					}
				}
			}
		}
		one := func() (int64, *modelWatch) {
			var ids []int64
			for id, m := range all {
				if !m.cancelled {
					ids = append(ids, id)
				}
			}
			if len(ids) == 0 {
				t.Skip("no watch")
			}
			slices.Sort(ids)
			id := rapid.SampledFrom(ids).Draw(t, "id")
			return id, all[id]
		}
		tell := func(id int64, m *modelWatch, upTo uint64) {
			o.deliver(o.watches[id], changesOf(history, m.key, m.from, upTo), upTo)
			m.from = max(m.from, upTo+1)
		}
		t.Repeat(map[string]func(*rapid.T){
			"": func(*rapid.T) { shown() },
			"write": func(t *rapid.T) {
				now++
				for _, key := range []string{"a", "b"}[:rapid.IntRange(1, 2).Draw(t, "keys")] {
					c := client.StrongChange{Revision: now, Key: key}
					if rapid.Bool().Draw(t, "put") {
						c.Next = &client.StrongEntry{Key: key, Mod: now}
					}
					history = append(history, c)
				}
			},
			"create": func(t *rapid.T) {
				r := &pb.WatchCreateRequest{StartRevision: int64(rapid.Uint64Range(0, now+3).Draw(t, "start"))}
				m := &modelWatch{key: rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "key"), start: uint64(r.StartRevision), explicit: uint64(r.StartRevision)}
				if m.start == 0 {
					m.start = now + 1
				}
				if m.noPuts = rapid.Bool().Draw(t, "no puts"); m.noPuts {
					r.Filters = append(r.Filters, pb.WatchCreateRequest_NOPUT)
				}
				w := o.create(r, now)
				m.from = w.delivered + 1
				all[w.id] = m
				refused = refused || m.explicit > asked
			},
			"tell": func(t *rapid.T) {
				id, m := one()
				tell(id, m, rapid.Uint64Range(m.from-1, now).Draw(t, "up to"))
			},
			"check": func(t *rapid.T) { // like checkProgress, interleaved with the followers
				delivered := make(map[int64]uint64)
				for id, w := range o.watches {
					if delivered[id] = w.delivered; len(changesOf(history, all[id].key, w.delivered+1, now)) == 0 {
						delivered[id] = now
					}
				}
				if len(delivered) == 0 {
					t.Skip("no watch")
				}
				for id, revision := range delivered {
					o.advance(o.watches[id], revision)
				}
				if asked == 0 {
					refused = false
				}
				asked = now
				for id := range delivered {
					refused = refused || all[id].explicit > now
				}
				o.requestProgress(now)
			},
			"cancel": func(t *rapid.T) {
				id, _ := one()
				refused = refused || len(o.watches) == 1
				o.cancel(id, "")
			},
		})
		for id, m := range all {
			if !m.cancelled {
				tell(id, m, now)
			}
		}
		shown()
		for id, m := range all {
			if want := m.want(history, now); !m.cancelled && !slices.Equal(m.got, want) {
				t.Fatalf("watch %d has shown %q, want %q", id, m.got, want)
			}
		}
		if asked != 0 && !refused {
			t.Fatalf("the progress request for revision %d was never answered", asked)
		}
	})
}

// A watch that reuses the ID of a canceled one receives none of the old watch's pending
// events.
func TestWatchIDReuse(t *testing.T) {
	o := newWatchOrder()
	first := o.create(&pb.WatchCreateRequest{WatchId: 7}, 1)
	o.cancel(7, "")
	second := o.create(&pb.WatchCreateRequest{WatchId: 7}, 1)
	o.take()
	o.deliver(first, []client.StrongChange{{Revision: 2, Key: "first"}}, 2)
	o.advance(first, 3)
	o.deliver(second, []client.StrongChange{{Revision: 2, Key: "second"}}, 2)
	if got := o.take(); len(got) != 1 || string(got[0].Events[0].Kv.Key) != "second" {
		t.Fatalf("got %v", got)
	}
}

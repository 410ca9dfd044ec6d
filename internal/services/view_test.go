package services

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
)

// A mapKeyspace implements the reads that a view uses.
type mapKeyspace struct {
	client.Keyspace
	values map[string][]byte
}

func (m mapKeyspace) Get(_ context.Context, key string, _ *client.GetOptions) (client.Entry, error) {
	if m.values[key] == nil {
		return client.Entry{}, client.ErrNotFound
	}
	return client.Entry{Key: key, Value: m.values[key]}, nil
}

func (m mapKeyspace) List(context.Context, string, *client.ListOptions) iter.Seq2[client.Entry, error] {
	return func(yield func(client.Entry, error) bool) {
		for _, key := range sortedKeys(m.values) {
			if !yield(client.Entry{Key: key, Value: m.values[key]}, nil) {
				return
			}
		}
	}
}

// A testView is a ready view at the node "a".
type testView struct {
	*view
	values map[string][]byte
}

func newTestView(m membership) testView {
	v := testView{newView("a", newMetrics()), make(map[string][]byte)}
	v.setMembership(time.Time{}, m)
	v.load(&Replica{Keyspace: mapKeyspace{values: v.values}})
	return v
}

func (v testView) put(r record) {
	key := keyOf(r.Node, &r.Service)
	v.values[key], _ = json.Marshal(r)
	v.refresh(v.replica, key)
}

func settledWith(names ...string) membership {
	m := membership{synced: true}
	for _, name := range names {
		m.members = append(m.members, Member{Name: name, Address: "127.0.0.1", Status: client.MemberAlive})
	}
	return m
}

// After any history, the view's results equal those of a view that is built from scratch,
// and a result that has changed has a higher index. A change to one instance leaves the
// index of every other service alone, and a change of health that of the names.
func TestViewMatchesARebuiltOne(t *testing.T) {
	nodes := []string{"a", "B", "c"}
	ids := []topicID{{kind: allKind}, {kind: namesKind}, {kind: nodesKind}, {serviceKind, "web"}, {serviceKind, "db"}, nodeTopic("a"), nodeTopic("B"), nodeTopic("c")}
	content := func(r *result) string {
		return fmt.Sprintf("%+v %+v %+v", r.Instances, r.Services, r.Nodes)
	}
	rapid.Check(t, func(t *rapid.T) {
		v := newTestView(settledWith(nodes...))
		readAll := func(v *view) (all []*result) {
			for _, id := range ids {
				r, _ := v.read(id)
				all = append(all, r)
			}
			return all
		}
		before, now, incs := readAll(v.view), time.Time{}, rapid.SampledFrom([]string{"1", "2"})
		for range rapid.IntRange(1, 25).Draw(t, "steps") {
			r := record{Node: rapid.SampledFrom(nodes).Draw(t, "node"), Inc: incs.Draw(t, "writer"), Checks: []client.CheckResult{{Status: rapid.SampledFrom(statuses[:]).Draw(t, "status")}}}
			if r.Service.Name = rapid.SampledFrom([]string{"web", "Web", "db", ""}).Draw(t, "name"); r.Service.Name != "" {
				r.Service.ID, r.Service.Tags = rapid.SampledFrom([]string{"1", "2"}).Draw(t, "id"), rapid.SampledFrom([][]string{nil, {"x"}}).Draw(t, "tags")
			}
			key := keyOf(r.Node, &r.Service)
			onlyWeb := r.Service.Name == "web" && len(v.byNode[nodeTopic(r.Node).name]) > 1 && v.byService["db"] != nil
			switch rapid.IntRange(0, 3).Draw(t, "step") {
			case 0:
				m := membership{synced: rapid.Bool().Draw(t, "synced"), partial: rapid.Bool().Draw(t, "partial"), members: settledWith("a").members}
				for _, name := range nodes[1:] {
					if rapid.Bool().Draw(t, "listed") {
						s := rapid.SampledFrom([]client.MemberStatus{client.MemberAlive, client.MemberFailed, client.MemberLeft, ""}).Draw(t, "member")
						m.members = append(m.members, Member{Name: name, Status: s, Inc: incs.Draw(t, "inc")})
					}
				}
				now = now.Add(reconfirmTimeout / 2)
				v.setMembership(now, m)
				onlyWeb = false
			case 1:
				delete(v.values, key)
				v.refresh(v.replica, key)
			default:
				v.put(r)
			}

			rebuilt := newView("a", v.metrics)
			rebuilt.replica, rebuilt.liveness, rebuilt.notReady = v.replica, v.liveness, nil
			changes := newChangeSet()
			for key, value := range v.values {
				rebuilt.store(key, value, changes)
			}
			rebuilt.addAllNodes(changes)
			rebuilt.commit(changes)
			after := readAll(v.view)
			for i, want := range readAll(rebuilt) {
				got, changed := after[i], content(after[i]) != content(before[i])
				switch {
				case content(got) != content(want):
					t.Fatalf("%v: got %s, want %s", ids[i], content(got), content(want))
				case got.Index < before[i].Index, changed && got.Index == before[i].Index:
					t.Fatalf("%v: the index went from %d to %d; changed: %v", ids[i], before[i].Index, got.Index, changed)
				case got.Index != before[i].Index && (ids[i].kind == namesKind && !changed || ids[i].name == "db" && onlyWeb):
					t.Fatalf("%v has a new index, but was not affected", ids[i])
				}
			}
			names := summarize(after[0].Instances)
			for i := range names {
				names[i].Passing, names[i].Warning, names[i].Critical = 0, 0, 0
			}
			if !reflect.DeepEqual(names, after[1].Services) {
				t.Fatalf("the names are %v, but the instances have %v", after[1].Services, names)
			}
			before = after
		}
	})
}

func TestMemberUpdateCostIsIndependentOfClusterSize(t *testing.T) {
	allocations := func(size int) float64 {
		names := []string{"a"}
		for i := range size {
			names = append(names, fmt.Sprint("n", i))
		}
		v := newTestView(settledWith(names...))
		return testing.AllocsPerRun(10, func() {
			for _, s := range []client.MemberStatus{client.MemberFailed, client.MemberAlive} {
				v.setMembership(time.Time{}, membership{synced: true, partial: true, members: []Member{{Name: "n0", Status: s}}})
			}
		})
	}
	if small, large := allocations(3), allocations(1000); large > 2*small {
		t.Errorf("an update allocates %v times with 1,000 members, and %v times with 3", large, small)
	}
}

func TestBlockingQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTestView(settledWith("a"))
		web, db := topicID{serviceKind, "web"}, topicID{serviceKind, "db"}
		v.put(record{Node: "a", Service: client.Service{Name: "db", ID: "1"}})
		current, _ := v.read(db)
		for _, c := range []struct {
			index uint64
			want  time.Duration
		}{{current.Index - 1, 0}, {current.Index, time.Minute}, {current.Index + 1, foreignIndexWait}} {
			start := time.Now()
			if r, err := v.await(t.Context(), db, c.index, time.Minute, nil); err != nil || r != current || time.Since(start) != c.want {
				t.Errorf("index %+d: got %v after %v, want the same result after %v", int64(c.index-current.Index), err, time.Since(start), c.want)
			}
		}

		results := make(chan *result, 3)
		for _, id := range []topicID{web, web, db} {
			r, _ := v.read(id)
			go func() {
				r, _ := v.await(t.Context(), id, r.Index, time.Minute, nil)
				results <- r
			}()
		}
		synctest.Wait()
		v.put(record{Node: "a", Service: client.Service{Name: "web", ID: "2", Address: "127.0.0.2"}})
		synctest.Wait()
		if len(results) != 2 {
			t.Fatalf("%d queries woke, want the 2 for the new service", len(results))
		}
		encodings := 0
		for range 2 {
			(<-results).Encodings.Get("json", func() ([]byte, error) { encodings++; return nil, nil })
		}
		if encodings != 1 {
			t.Errorf("the result was encoded %d times", encodings)
		}

		topics := len(v.byID)
		v.await(t.Context(), topicID{serviceKind, "missing"}, v.absent, time.Second, nil)
		if len(v.byID) != topics {
			t.Error("a query for a missing service left a topic behind")
		}

		lookup := viewLookup{v.view}
		_, byAddress, _ := lookup.ByAddress(netip.MustParseAddr("::ffff:127.0.0.2"))
		byName, _ := lookup.Instances("WEB")
		if n, ok, _ := lookup.Node("A"); !ok || n.Name != "a" || len(byName) != 1 || !reflect.DeepEqual(byName, byAddress) {
			t.Errorf("lookups: got the node %v, and the instances %v and %v", n, byName, byAddress)
		}
		if allocs := testing.AllocsPerRun(10, func() { lookup.Instances("web") }); allocs != 0 {
			t.Errorf("a lookup allocates %v times", allocs)
		}
	})
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add("web/a/1", []byte(`{"node":"a","service":{"name":"Web","id":"1"},"checks":[{"status":"new"}]}`))
	f.Add("_node/a/", []byte(`{"node":"a"}`))
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		v := newTestView(settledWith("a"))
		v.values[key] = value
		v.refresh(v.replica, key)
		all, _ := v.read(topicID{kind: allKind})
		for _, i := range all.Instances {
			if keyOf(i.Node.Name, &i.Service) != key || !slices.Contains(statuses[:], i.Status) {
				t.Errorf("the key %q yields %+v", key, i)
			}
		}
	})
}

// A finishedWatch reports an empty keyspace, and then that the keyspace was closed.
type finishedWatch struct {
	client.Watch
	synced bool
}

func (m mapKeyspace) Watch(context.Context, string, *client.WatchOptions) (client.Watch, error) {
	return new(finishedWatch), nil
}

func (w *finishedWatch) Close() error { return nil }

func (w *finishedWatch) Next(context.Context) (client.Event, error) {
	if w.synced {
		return client.Event{}, client.ErrClosed
	}
	w.synced = true
	return client.Event{Type: client.EventSynced}, nil
}

func TestDeletionBeforeTheWatchStartsIsNoticed(t *testing.T) {
	v := newTestView(settledWith("a", "b"))
	v.put(record{Node: "b", Service: client.Service{Name: "web", ID: "web"}})
	clear(v.values)
	c := &Catalog{view: v.view, registry: new(registry)}
	c.replica.Store(v.replica)
	c.watch(t.Context(), v.replica)
	if r, err := v.read(topicID{serviceKind, "web"}); err != nil || len(r.Instances) != 0 {
		t.Errorf("got %v, %v, want no instances", r.Instances, err)
	}
}

// An interruptedKeyspace is closed while it is being listed.
type interruptedKeyspace struct{ mapKeyspace }

func (m interruptedKeyspace) List(ctx context.Context, prefix string, o *client.ListOptions) iter.Seq2[client.Entry, error] {
	return func(yield func(client.Entry, error) bool) {
		m.mapKeyspace.List(ctx, prefix, o)(yield)
		yield(client.Entry{}, client.ErrClosed)
	}
}

func TestInterruptedLoadLosesNoService(t *testing.T) {
	members := settledWith("a", "b")
	source := newTestView(members)
	source.put(record{Node: "b", Service: client.Service{Name: "web", ID: "web"}})
	keyspace := mapKeyspace{values: source.values}

	v := newTestView(members)
	v.load(&Replica{Keyspace: interruptedKeyspace{keyspace}})
	v.load(&Replica{Keyspace: keyspace})
	if r, err := v.read(topicID{serviceKind, "web"}); err != nil || len(r.Instances) != 1 {
		t.Errorf("got %v, %v, want one instance", r.Instances, err)
	}
}

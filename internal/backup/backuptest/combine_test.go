package backuptest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A restore without Wins replaces nothing that clients write after it has found the keyspace empty.
func TestRestoreCombinesWithConcurrentWrites(t *testing.T) {
	field := func(value string, path ...string) client.Change {
		return client.Change{Verb: client.VerbMapPut, Key: "map", Path: path, Value: []byte(value)}
	}
	skipped := []string{"retyped", "value"}
	for _, target := range []string{"absent", "empty", "written before the listing"} {
		t.Run(target, func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				update(t, d.survivor, put("value", "saved"), put("untouched", "saved"), element(client.VerbMapPut, "retyped", "saved"),
					add(client.VerbCounterAdd, "counter", 100), appendTo("log", "saved"), element(client.VerbSetAdd, "set", "saved"),
					field("saved", "a"), field("saved", "b"), field("saved", "d", "child"), field("saved", "e"))
				d.converge()
				d.survivor.Stop()
				s, m := save(t, d.lost), d.rebuild()
				write := func() {
					update(t, m, put("value", "new"), element(client.VerbSetAdd, "retyped", "new"),
						add(client.VerbCounterAdd, "counter", 1), appendTo("log", "new"), element(client.VerbSetAdd, "set", "new"),
						field("new", "b"), field("new", "c"), field("new", "d"), field("new", "e", "child"))
				}
				if target != "absent" {
					if _, err := m.Node.Keyspace(t.Context(), "ks"); err != nil {
						t.Fatal(err)
					}
				}
				hook := beforeFirstWrite(write)
				if target == "written before the listing" {
					once := hook
					hook, s.intercept = noHook, func(call *client.Call) (*client.Reply, error) {
						if call.Op == client.OpSupersede { // it follows the check that the keyspace is empty
							return nil, once()
						}
						return nil, nil
					}
				}
				r, messages, err := s.restore(m, backup.RestoreOptions{}, hook)
				if err != nil || r.Kept != len(skipped) || r.Put != r.Keys-r.Kept || strings.Contains(messages, "warning") {
					t.Errorf("got %+v, %v and the messages %q, want %d keys kept", r, err, messages, len(skipped))
				}
				for _, key := range skipped {
					if !strings.Contains(messages, fmt.Sprintf("skipped %q", key)) {
						t.Errorf("got the messages %q, want %s listed", messages, key)
					}
				}
				// The old node's values must not return beside those that were kept.
				d.rejoin(m, "counter=101 log=new log=saved map.a=saved map.b=new map.c=new map.d=new map.e.child=new retyped.new set.new set.saved untouched=saved value=new")
			})
		})
	}
}

func TestRestoreKeepsConcurrentDeadline(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		expire := func(key string, ttl time.Duration) client.Change {
			return client.Change{Verb: client.VerbExpire, Key: key, TTL: ttl}
		}
		for _, key := range []string{"own", "saved"} {
			update(t, d.lost, element(client.VerbSetAdd, key, "a"), expire(key, 5*time.Minute))
		}
		s, m := save(t, d.lost), d.rebuild()
		_, _, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() {
			update(t, m, element(client.VerbSetAdd, "own", "b"), expire("own", time.Hour), element(client.VerbSetAdd, "saved", "b"))
		}))
		if err != nil {
			t.Fatal(err)
		}
		wantContents(t, m, "own.a own.b own saved.a saved.b saved") // each deadline is a change without a value
		nodetest.Settle(5 * time.Minute)
		wantContents(t, m, "own.a own.b own")
	})
}

func TestRestoreOfSetThatClientHasWritten(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		a := element(client.VerbSetAdd, "set", "a")
		update(t, d.lost, a)
		s, m := save(t, d.lost), d.rebuild()
		a.TTL = time.Minute
		if _, messages, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() { update(t, m, a) })); err != nil || messages != "" {
			t.Fatalf("got %v and the messages %q", err, messages)
		}
		wantContents(t, m, "set.a")
		nodetest.Settle(2 * a.TTL)
		wantContents(t, m, "")
	})
}

// A client writes before each update of the restore, to a field that a later update has.
func TestRestoreCombinesLargeMapWithConcurrentWrite(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		const fields = 3 * client.MaxUpdateChanges
		for i := range fields {
			update(t, d.lost, element(client.VerbMapPut, "map", fmt.Sprintf("%05d", i)))
		}
		s, m := save(t, d.lost), d.rebuild()
		written := 0
		_, _, err := s.restore(m, backup.RestoreOptions{}, func() error {
			written++
			update(t, m, client.Change{Verb: client.VerbMapPut, Key: "map", Path: []string{fmt.Sprintf("%05d", fields-written)}, Value: []byte("new")})
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		var want []string
		for i := range fields {
			value := "v"
			if i >= fields-written {
				value = "new"
			}
			want = append(want, fmt.Sprintf("map.%05d=%s", i, value))
		}
		wantContents(t, m, strings.Join(want, " "))
	})
}

// The saved entries count as the oldest, so they are the ones that exceed the capacity.
func TestRestoreCombinesFullLog(t *testing.T) {
	for name, c := range map[string]struct{ savedCap, clientCap, kept int }{
		"saved capacity":    {savedCap: 3, kept: 3},
		"client's capacity": {savedCap: 3, clientCap: 4, kept: 4},
		"several updates":   {savedCap: 2*client.MaxUpdateChanges + 1, kept: 2*client.MaxUpdateChanges + 1},
	} {
		t.Run(name, func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				var entries []string // oldest first
				write := func(m *nodetest.Machine) {
					entry := fmt.Sprint(len(entries))
					entries = append(entries, entry)
					update(t, m, appendTo("log", entry))
				}
				update(t, d.lost, add(client.VerbLogCap, "log", int64(c.savedCap)))
				for range c.savedCap {
					write(d.lost)
				}
				s, m := save(t, d.lost), d.rebuild()
				_, messages, err := s.restore(m, backup.RestoreOptions{}, func() error {
					if c.clientCap > 0 {
						update(t, m, add(client.VerbLogCap, "log", int64(c.clientCap)))
					}
					write(m)
					return nil
				})
				if err != nil || messages != "" {
					t.Fatalf("got %v and the messages %q", err, messages)
				}
				for range 2 {
					got, _ := readLog(t, m, "")
					// The client's entries lie between the restore's updates, so only each source has a fixed order.
					byClient := func(entry string) bool { return slices.Contains(entries[c.savedCap:], entry) }
					saved := slices.DeleteFunc(slices.Clone(got), byClient)
					got = append(saved, slices.DeleteFunc(got, func(entry string) bool { return !byClient(entry) })...)
					if want := entries[len(entries)-c.kept:]; !slices.Equal(got, want) {
						t.Fatalf("got the entries %q, want %q", got, want)
					}
					write(m)
				}
			})
		})
	}
}

// A second restore finishes between the first one's check of the keyspace and its writes.
func TestOverlappingRestoresAddOnce(t *testing.T) {
	for _, historyErr := range []error{nil, client.ErrUnavailable} {
		runDisaster(t, func(t *testing.T, d *disaster) {
			update(t, d.lost, add(client.VerbCounterAdd, "counter", 100), appendTo("log", "saved"), put("value", "saved"))
			first, m := save(t, d.lost), d.rebuild()
			second := first
			first.intercept = func(call *client.Call) (*client.Reply, error) {
				if call.Op == client.OpPlanUndo {
					return nil, historyErr
				}
				return nil, nil
			}
			_, messages, err := first.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() {
				d.restore(second, m, "")
				update(t, m, add(client.VerbCounterAdd, "counter", 1), appendTo("log", "new"))
			}))
			if err != nil || strings.Contains(messages, "warning") || strings.Contains(messages, `"value"`) {
				t.Fatalf("got %v and the messages %q, want no warning, and the equal value not listed", err, messages)
			}
			wantContents(t, m, "counter=101 log=saved log=new value=saved")
		})
	}
}

func TestRestoresOnBothSidesOfPartitionAddOnce(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, add(client.VerbCounterAdd, "busy", 100), add(client.VerbCounterAdd, "idle", 100))
		d.converge()
		d.survivor.Stop()
		s, a := save(t, d.lost), d.rebuild()
		b := d.cluster.Start(node.Config{Name: "peer", Authority: a.Config.Authority, Join: []string{a.Node.MeshAddr()}})
		nodetest.AwaitReady(t, a, b)
		d.cluster.Net.Isolate(b.Name())
		for i, m := range []*nodetest.Machine{a, b} {
			if _, _, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() { update(t, m, add(client.VerbCounterAdd, "busy", 1<<i)) })); err != nil {
				t.Fatal(err)
			}
		}
		d.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", a, b)
		d.rejoin(a, "busy=103 idle=100", b)
	})
}

// A writer has missed the deletion of its counter, and its next add arrives during or after the restore.
func TestRestoreCombinesWithoutDeletedAdds(t *testing.T) {
	for _, during := range []bool{true, false} {
		nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
			machines := cluster.Form(nodetest.Shape{Agents: 2})
			a, b := machines[0], machines[1]
			update(t, b, add(client.VerbCounterAdd, "counter", 100))
			for range 2 { // later cells of the writer, which do not replace its total
				update(t, b, client.Change{Verb: client.VerbExpire, Key: "counter", TTL: time.Hour})
				nodetest.AwaitConverged(t, "ks", a, b)
			}
			nodetest.Settle(5 * time.Second)
			s := save(t, a)
			cluster.Net.Isolate(b.Name())
			update(t, a, del("counter"))
			update(t, b, add(client.VerbCounterAdd, "counter", 2))
			heal := func() {
				cluster.Net.Heal()
				nodetest.AwaitConverged(t, "ks", a, b)
			}
			_, _, err := s.restore(a, backup.RestoreOptions{}, beforeFirstWrite(func() {
				update(t, a, add(client.VerbCounterAdd, "counter", 1))
				if during {
					heal()
				}
			}))
			if err != nil {
				t.Fatal(err)
			}
			heal()
			wantContents(t, a, "counter=103 counter")
		})
	}
}

func TestRestoreAddsToContendedCounter(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, add(client.VerbCounterAdd, "counter", 100))
		s, m := save(t, d.lost), d.rebuild()
		s.intercept = func(call *client.Call) (*client.Reply, error) {
			if call.Op != client.OpUndo {
				return nil, nil
			}
			skipped := undo.Key{Key: "counter", Action: undo.Skip, Reason: undo.Changed} // as if clients kept adding
			return &client.Reply{Document: client.Past{Undo: &undo.Result{Keys: []undo.Key{skipped}}}}, nil
		}
		if _, messages, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() { update(t, m, add(client.VerbCounterAdd, "counter", 1)) })); err != nil || messages != "" {
			t.Fatalf("got %v and the messages %q", err, messages)
		}
		wantContents(t, m, "counter=101")
	})
}

// The restore replaces what the old node has from before the backup, and keeps its later writes.
func TestRestoreCombinesWithOldNodeThatJoins(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		write := func(m *nodetest.Machine, prefix, value string) {
			update(t, m, add(client.VerbCounterAdd, prefix+"counter", 1), appendTo(prefix+"log", value), put(prefix+"value", value),
				client.Change{Verb: client.VerbMapPut, Key: prefix + "map", Path: []string{"f"}, Value: []byte(value)})
		}
		write(d.survivor, "", "1")
		write(d.survivor, "late/", "1")
		d.converge()
		d.cluster.Net.Isolate(d.survivor.Name())
		write(d.lost, "", "2")
		s := save(t, d.lost)
		nodetest.Settle(time.Second)
		write(d.survivor, "late/", "3")
		d.survivor.Stop()
		d.cluster.Net.Heal()
		m := d.rebuild()
		r, messages, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() {
			d.join(m)
			update(t, m, add(client.VerbCounterAdd, "counter", 10))
		}))
		unlisted := func(key string) bool { return !strings.Contains(messages, fmt.Sprintf("skipped %q", "late/"+key)) }
		if kept := []string{"counter", "log", "value"}; err != nil || r.Kept != len(kept) || slices.ContainsFunc(kept, unlisted) {
			t.Errorf("got %+v, %v and the messages %q, want %v kept and listed", r, err, messages, kept)
		}
		d.rejoin(m, "counter=12 late/counter=2 late/log=1 late/log=3 late/map.f=3 late/value=3 log=1 log=2 map.f=2 value=2")
	})
}

func TestRestoreReplacesOutdatedExpiries(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		expire := func(key string, ttl time.Duration) client.Change {
			return client.Change{Verb: client.VerbExpire, Key: key, TTL: ttl}
		}
		expiring := element(client.VerbSetAdd, "element", "a")
		expiring.TTL = 10 * time.Minute
		update(t, d.survivor, expiring,
			element(client.VerbSetAdd, "extended", "a"), expire("extended", expiring.TTL), element(client.VerbSetAdd, "persisted", "a"), expire("persisted", expiring.TTL))
		d.converge()
		d.survivor.Stop()
		update(t, d.lost, element(client.VerbSetAdd, "element", "a"), expire("extended", 24*time.Hour), client.Change{Verb: client.VerbPersist, Key: "persisted"})
		s, m := save(t, d.lost), d.rebuild()
		if _, _, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() { d.join(m) })); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(expiring.TTL)
		wantContents(t, m, "element.a extended.a extended persisted.a")
	})
}

// readLog returns the entries of the key "log" that follow a position, and the position of the last one.
func readLog(t *testing.T, m *nodetest.Machine, after client.Position) (values []string, last client.Position) {
	for e, err := range client.NewKeyspace(m.Node.API(), "ks").Elements(t.Context(), "log", &client.ElementsOptions{After: after}) {
		if err != nil {
			t.Fatal(err)
		}
		values, last = append(values, string(e.Value)), e.Position
	}
	return values, last
}

func TestReaderOfLogFindsRestoredEntries(t *testing.T) {
	for _, source := range []string{"file", "removed keyspace"} {
		runDisaster(t, func(t *testing.T, d *disaster) {
			m := d.lost
			update(t, m, appendTo("log", "read"))
			_, position := readLog(t, m, "")
			update(t, m, appendTo("log", "unread"))
			var err error
			if source == "file" {
				s := save(t, m)
				m = d.rebuild()
				_, _, err = s.restore(m, backup.RestoreOptions{}, noHook)
			} else if err = m.Node.RemoveKeyspace(t.Context(), "ks"); err == nil {
				nodetest.Settle(10 * time.Second)
				_, err = m.Node.RestoreKeyspace(t.Context(), "ks", nil)
			}
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := readLog(t, m, position); !slices.Equal(got, []string{"read", "unread"}) {
				t.Errorf("%s: got %q after the old position, want all entries", source, got)
			}
		})
	}
}

// The reader has passed an entry that is newer than the saved ones.
func TestReaderOfNewLogFindsRestoredEntries(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, appendTo("log", "1"), appendTo("log", "2"))
		s, m := save(t, d.lost), d.rebuild()
		var position client.Position
		_, _, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() {
			update(t, m, appendTo("log", "read"))
			_, position = readLog(t, m, "")
			update(t, m, appendTo("log", "unread"))
		}))
		if err != nil {
			t.Fatal(err)
		}
		got, position := readLog(t, m, position)
		again, _ := readLog(t, m, position)
		if want := []string{"unread", "1", "2"}; !slices.Equal(got, want) || len(again) > 0 {
			t.Errorf("got %q and then %q, want only %q", got, again, want)
		}
		wantContents(t, m, "log=read log=unread log=1 log=2")
	})
}

// A node of version 0.5 ignores the condition of an update.
func TestRestoreAtOldVersionKeepsListedValue(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, put("value", "saved"))
		s, m := save(t, d.lost), d.rebuild()
		if _, err := m.Node.Keyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		s.intercept = func(call *client.Call) (*client.Reply, error) {
			call.OnlyMissing, call.Combine = false, nil
			if call.Op == client.OpSupersede {
				update(t, m, put("value", "new"))
				return nil, client.ErrBadRequest
			}
			return nil, nil
		}
		if _, _, err := s.restore(m, backup.RestoreOptions{}, noHook); err != nil {
			t.Fatal(err)
		}
		wantContents(t, m, "value=new")
	})
}

// A peer's later total replaces its earlier one through anti-entropy, which is no delete.
func TestRestoreKeepsAddsThatArriveAfterPartition(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, add(client.VerbCounterAdd, "counter", 1_000_000))
		s, a := save(t, d.lost), d.rebuild()
		b := d.cluster.Start(node.Config{Name: "peer", Authority: a.Config.Authority, Join: []string{a.Node.MeshAddr()}})
		nodetest.AwaitReady(t, a, b)
		_, _, err := s.restore(a, backup.RestoreOptions{}, beforeFirstWrite(func() {
			for range 2 {
				update(t, b, add(client.VerbCounterAdd, "counter", 1))
				nodetest.AwaitConverged(t, "ks", a, b)
				d.cluster.Net.Isolate(b.Name())
				nodetest.Settle(5 * time.Minute)
				for range 5000 {
					update(t, b, add(client.VerbCounterAdd, "counter", 1))
				}
				d.cluster.Net.Heal()
				nodetest.AwaitConverged(t, "ks", a, b)
			}
			nodetest.AwaitReady(t, a, b)
			nodetest.Settle(time.Minute)
		}))
		if err != nil {
			t.Fatal(err)
		}
		wantContents(t, a, "counter=1010002")
	})
}

func TestRestoreOfFullLogKeepsAppendInFlight(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines := cluster.Form(nodetest.Shape{Agents: 2})
		a, b := machines[0], machines[1]
		update(t, b, add(client.VerbLogCap, "log", 2), appendTo("log", "1"), appendTo("log", "2"))
		update(t, a, put("k", "v"))
		nodetest.AwaitConverged(t, "ks", a, b)
		s := save(t, a)
		update(t, a, del("log"), del("k"))
		nodetest.AwaitConverged(t, "ks", a, b)
		cluster.Net.Isolate(b.Name())
		nodetest.Settle(time.Second)
		update(t, b, appendTo("log", "new"))
		nodetest.Settle(2 * time.Minute)
		if _, _, err := s.restore(a, backup.RestoreOptions{}, noHook); err != nil {
			t.Fatal(err)
		}
		cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", a, b)
		wantContents(t, a, "k=v log log=new log=2")
	})
}

func TestCombineKeepsFlagsOfEqualValue(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		m := d.lost
		flagged := func(key string, flags uint64) []client.Change {
			return []client.Change{put(key, "v"), consulmount.SetFlags(key, []byte("v"), flags)}
		}
		update(t, m, flagged("kept", 5)...)
		update(t, m, put("plain", "v"))
		missing := flagged("missing", 7) // its flags follow another key, as they do if the keyspace serves no Consul prefix
		call := &client.Call{Op: client.OpUpdate, Keyspace: "ks", Steps: append(flagged("kept", 7), missing[0], put("plain", "v"), missing[1]), OnlyMissing: true, Combine: new(undo.Combine)}
		if _, err := m.Node.API().Call(t.Context(), call); err != nil {
			t.Fatal(err)
		}
		flags, err := consulmount.ReadAllFlags(t.Context(), client.NewKeyspace(m.Node.API(), "ks"))
		if kept, restored := flags.Of("kept", []byte("v")), flags.Of("missing", []byte("v")); err != nil || kept != 5 || restored != 7 {
			t.Errorf("got the flags %d and %d (%v), want 5 and 7", kept, restored, err)
		}
	})
}

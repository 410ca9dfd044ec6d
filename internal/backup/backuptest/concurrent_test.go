package backuptest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A hookedCaller calls hook before each write of keys, and fails the write if hook returns an error.
type hookedCaller struct {
	client.Caller
	hook func() error
	// intercept, if not nil, sees each call after hook. If it returns a reply or an error, the node does not get the call.
	intercept func(*client.Call) (*client.Reply, error)
}

func (c hookedCaller) Call(ctx context.Context, call *client.Call) (client.Reply, error) {
	if call.Op == client.OpUpdate || call.Op == client.OpUndo || call.Op == client.OpStrong && call.Changes() {
		if err := c.hook(); err != nil {
			return client.Reply{}, err
		}
	}
	if c.intercept != nil {
		if reply, err := c.intercept(call); err != nil {
			return client.Reply{}, err
		} else if reply != nil {
			return *reply, nil
		}
	}
	return c.Caller.Call(ctx, call)
}

// beforeFirstWrite returns a hook that runs f once. Concurrent writes wait on a channel, because
// virtual time stands still while a goroutine waits for a mutex.
func beforeFirstWrite(f func()) func() error {
	var started atomic.Bool
	done := make(chan struct{})
	return func() error {
		if !started.Swap(true) {
			defer close(done)
			f()
			return nil
		}
		<-done
		return nil
	}
}

func noHook() error { return nil }

// A saved is a backup of the keyspace "ks".
type saved struct {
	t         *testing.T
	file      []byte
	intercept func(*client.Call) (*client.Reply, error) // see hookedCaller
}

func save(t *testing.T, m *nodetest.Machine) saved {
	t.Helper()
	var file bytes.Buffer
	if _, err := m.Node.Backup(t.Context(), &file, nil); err != nil {
		t.Fatal(err)
	}
	return saved{t: t, file: file.Bytes()}
}

// restore returns the report of the keyspace, and the messages.
func (s saved) restore(m *nodetest.Machine, o backup.RestoreOptions, hook func() error) (backup.KeyspaceReport, string, error) {
	o.Keyspaces = []string{"ks"}
	r, err := backup.OpenRestore(bulk.Input{Reader: bytes.NewReader(s.file)}, o)
	if err != nil {
		s.t.Fatal(err)
	}
	defer r.Close()
	var dial client.DialOptions
	if m.Node.Secured() {
		dial.AccessToken = m.AdminToken()
	}
	var messages strings.Builder
	report, err := r.Run(s.t.Context(), &bulk.Conn{Caller: hookedCaller{m.Client(&dial), hook, s.intercept}, Reporter: bulk.Reporter{Messages: &messages}})
	if err != nil {
		return backup.KeyspaceReport{}, messages.String(), err
	}
	return report.Keyspaces[0], messages.String(), nil
}

func update(t *testing.T, m *nodetest.Machine, changes ...client.Change) {
	if _, err := client.NewKeyspace(m.Node.API(), "ks").Update(t.Context(), changes, nil); err != nil {
		t.Error(err)
	}
}

func run(t *testing.T, m *nodetest.Machine, steps ...program.Step) {
	call := &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}}
	if _, err := m.Node.API().Call(t.Context(), &client.Call{Op: client.OpStrong, Keyspace: "ks", Strong: call}); err != nil {
		t.Error(err)
	}
}

func wantValues(t *testing.T, m *nodetest.Machine, want string) {
	t.Helper()
	var got []string
	for e, err := range client.NewKeyspace(m.Node.API(), "ks").List(t.Context(), "", nil) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, e.Key+"="+string(e.Value))
	}
	if got := strings.Join(got, " "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRestoreKeepsKeysThatAreCreatedMeanwhile(t *testing.T) {
	for _, strong := range []bool{false, true} {
		t.Run(fmt.Sprint("strong=", strong), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				m := cluster.Form(nodetest.Shape{Servers: 1})[0]
				if strong {
					cluster.CreateStrong("ks", 1)
				}
				ks := client.NewKeyspace(m.Node.API(), "ks")
				for _, key := range []string{"a", "b", "c"} {
					if _, err := ks.Put(t.Context(), key, []byte("saved"), nil); err != nil {
						t.Fatal(err)
					}
				}
				file := save(t, m)
				for _, key := range []string{"a", "b", "c"} {
					if _, err := ks.Delete(t.Context(), key, nil); err != nil {
						t.Fatal(err)
					}
				}
				r, _, err := file.restore(m, backup.RestoreOptions{Wins: backup.WinsMissing}, beforeFirstWrite(func() {
					if _, err := ks.Put(t.Context(), "b", []byte("new"), nil); err != nil {
						t.Error(err)
					}
				}))
				if err != nil || r.Put != 2 || r.Kept != 1 {
					t.Errorf("got %+v and %v, want 2 keys put and 1 kept", r, err)
				}
				wantValues(t, m, "a=saved b=new c=saved")
			})
		})
	}
}

func TestRestoreKeepsFieldThatIsPutBetweenSlices(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const fields = 3 * client.MaxUpdateChanges
		m := cluster.Form(nodetest.Shape{Agents: 1})[0]
		updateKey(t, m, "map", numberedFields(fields, "saved"))
		update(t, m, put("other", "x"))
		file := save(t, m)
		update(t, m, del("map"))
		writes := 0
		_, _, err := file.restore(m, backup.RestoreOptions{Wins: backup.WinsMissing}, func() error {
			if writes++; writes == 2 {
				updateKey(t, m, "map", numberedFields(fields, "client")[fields-1:])
			}
			return nil
		})
		got := describeKeys(t, m)["map"]
		if saved, kept := strings.Count(got, "saved"), strings.Count(got, "client"); err != nil || saved != fields-1 || kept != 1 {
			t.Errorf("got %d saved fields, %d of the client, and %v; want %d and 1", saved, kept, err, fields-1)
		}
	})
}

// A restore spares a lock that is acquired after its listing, or was renewed with a plain SET. It
// still overwrites a plain key that changes after the listing.
func TestRestoreKeepsLocksThatTheListingMisses(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Servers: 1})[0]
		cluster.CreateStrong("ks", 1)
		set := func(key, value string, lockIndex uint64) program.Step {
			return program.Step{Op: program.OpSet, Key: key, Value: []byte(value), LockIndex: lockIndex, Expiry: program.Expiry{Kind: program.After, Millis: 600_000}}
		}
		run(t, m, set("late", "first", 1), set("plain", "saved", 0))
		file := save(t, m)
		run(t, m, program.Step{Op: program.OpDelete, Key: "late"}, set("plain", "bad", 0), set("renewed", "second", 1))
		run(t, m, set("renewed", "second", 0))
		if _, _, err := file.restore(m, backup.RestoreOptions{Wins: backup.WinsMissing}, noHook); err != nil { // its epoch discards the revisions
			t.Fatal(err)
		}
		run(t, m, program.Step{Op: program.OpDelete, Key: "late"})
		_, messages, err := file.restore(m, backup.RestoreOptions{Wins: backup.WinsBackup, Exact: true, NoEpoch: true}, beforeFirstWrite(func() {
			run(t, m, set("late", "second", 1), set("plain", "worse", 0))
		}))
		if err != nil || !strings.Contains(messages, `skipped "late": a lock`) || !strings.Contains(messages, `skipped "renewed": a lock`) {
			t.Errorf("got %v and the messages %q, want both locks listed", err, messages)
		}
		wantValues(t, m, "late=second plain=saved renewed=second")

		// Such a key is more often data than a lock, so it returns with its keyspace.
		if _, err := m.Node.API().Call(t.Context(), &client.Call{Op: client.OpRemoveKeyspace, Keyspace: "ks"}); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Node.RestoreKeyspace(t.Context(), "ks", nil); err != nil {
			t.Fatal(err)
		}
		wantValues(t, m, "plain=saved renewed=second")
	})
}

// A set that takes several updates is completed by the next run, although its key exists by then.
func TestInterruptedRestoreKeepsTheSettings(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const keys = 3
		ctx, m := t.Context(), cluster.Form(nodetest.Shape{Agents: 1})[0]
		for i := range keys {
			update(t, m, client.Change{Verb: client.VerbPut, Key: fmt.Sprint(i)})
		}
		if _, err := m.Node.ChangeSettings(ctx, "ks", client.SettingsChange{MaxKeys: new(int64(1))}); err != nil {
			t.Fatal(err)
		}
		file := save(t, m)
		if err := m.Node.RemoveKeyspace(ctx, "ks"); err != nil {
			t.Fatal(err)
		}
		_, _, err := file.restore(m, backup.RestoreOptions{}, func() error { return client.ErrUnavailable })
		if !errors.Is(err, client.ErrUnavailable) {
			t.Fatalf("got %v, want the interruption", err)
		}
		written := []client.Change{{Verb: client.VerbPut, Key: "0"}}
		if _, err := client.NewKeyspace(m.Node.API(), "ks").Update(ctx, written, nil); err != nil {
			t.Fatal(err)
		}
		if report, _, err := file.restore(m, backup.RestoreOptions{Wins: backup.WinsMissing}, noHook); err != nil || report.Put != keys-1 {
			t.Fatalf("got %+v, %v, want the remaining keys", report, err)
		}
		if info, err := client.NewKeyspace(m.Node.API(), "ks").Info(ctx); err != nil || info.Settings.MaxKeys != 1 {
			t.Errorf("got the settings %+v, %v, want the saved limit", info.Settings, err)
		}
	})
}

func TestInterruptedRestoreOfLargeSet(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const size = 3*client.MaxUpdateChanges + 2
		m := cluster.Form(nodetest.Shape{Agents: 1})[0]
		for i := range size {
			update(t, m, client.Change{Verb: client.VerbSetAdd, Key: "set", Path: []string{fmt.Sprint(i)}})
		}
		file := save(t, m)
		for i := range size {
			update(t, m, client.Change{Verb: client.VerbSetRemove, Key: "set", Path: []string{fmt.Sprint(i)}})
		}
		missing, writes := backup.RestoreOptions{Wins: backup.WinsMissing}, 0
		_, _, err := file.restore(m, missing, func() error {
			if writes++; writes > 2 {
				return client.ErrUnavailable
			}
			return nil
		})
		if !errors.Is(err, client.ErrUnavailable) {
			t.Fatalf("got %v, want the interruption", err)
		}
		wantLen := func(want int) {
			t.Helper()
			if _, _, err := file.restore(m, missing, noHook); err != nil {
				t.Fatal(err)
			}
			if v, err := client.NewKeyspace(m.Node.API(), "ks").View(t.Context(), "set", nil); err != nil || v.Len != want {
				t.Errorf("the set has %d elements (%v), want %d", v.Len, err, want)
			}
		}
		update(t, m, client.Change{Verb: client.VerbSetRemove, Key: "set", Path: contentsOf(t, m)[0].Path})
		wantLen(size - 1)
		for _, last := range []string{"998", "999"} { // in byte order
			update(t, m, client.Change{Verb: client.VerbSetRemove, Key: "set", Path: []string{last}})
		}
		wantLen(size - 3)
	})
}

// A restore counts nothing twice, although a writer has missed the delete, or both sides of a partition restore.
func TestRestoreOfCountersInPartition(t *testing.T) {
	const counters = client.MaxUpdateChanges + 1 // several batches
	for name, c := range map[string]struct {
		mistake  client.Change
		bothRuns bool
	}{
		"deleted":               {mistake: client.Change{Verb: client.VerbDelete}},
		"too high, both repair": {mistake: client.Change{Verb: client.VerbCounterAdd, N: 5000}, bothRuns: true},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				machines := cluster.Form(nodetest.Shape{Agents: 2})
				a, b := machines[0], machines[1]
				key := func(i int) string { return fmt.Sprintf("n%04d", i) }
				each := func(m *nodetest.Machine, change client.Change) {
					for i := range counters {
						change.Key = key(i)
						update(t, m, change)
					}
				}
				each(b, client.Change{Verb: client.VerbCounterAdd, N: 100})
				nodetest.AwaitConverged(t, "ks", a, b)
				nodetest.Settle(5 * time.Second)
				file, repairers := save(t, a), machines[:1]
				if c.bothRuns {
					each(a, c.mistake)
					nodetest.AwaitConverged(t, "ks", a, b)
					repairers = machines
				}
				cluster.Net.Isolate(b.Name())
				if !c.bothRuns {
					each(a, c.mistake)
				}
				for _, m := range repairers {
					if r, _, err := file.restore(m, backup.RestoreOptions{Wins: backup.WinsBackup}, noHook); err != nil || r.Put != counters {
						t.Fatalf("got %+v and %v, want %d keys put", r, err, counters)
					}
				}
				each(b, client.Change{Verb: client.VerbCounterAdd, N: 1})
				cluster.Net.Heal()
				nodetest.AwaitConverged(t, "ks", a, b)
				for i := range counters {
					if v, err := client.NewKeyspace(a.Node.API(), "ks").View(t.Context(), key(i), nil); err != nil || v.Number != 101 {
						t.Fatalf("%s is %d (%v), want 101", key(i), v.Number, err)
					}
				}
			})
		})
	}
}

// Without the history, a restore cannot know the total that an absent writer continues, and says so.
func TestRestoreWarnsOfCounterThatMayDouble(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines := cluster.Form(nodetest.Shape{Agents: 2})
		a, b := machines[0], machines[1]
		update(t, b, client.Change{Verb: client.VerbCounterAdd, Key: "n", N: 100})
		nodetest.AwaitConverged(t, "ks", a, b)
		file := save(t, a)
		cluster.Net.Isolate(b.Name())
		update(t, a, client.Change{Verb: client.VerbDelete, Key: "n"})
		for _, period := range []string{"0", "1h"} { // the new history lacks the delete
			if _, err := a.Node.API().Call(t.Context(), &client.Call{Op: client.OpSettings, Keyspace: "ks", Settings: &client.SettingsChange{History: &period}}); err != nil {
				t.Fatal(err)
			}
			nodetest.Settle(time.Minute)
		}
		if _, messages, err := file.restore(a, backup.RestoreOptions{Wins: backup.WinsMissing}, noHook); err != nil || !strings.Contains(messages, "too high if a2") {
			t.Errorf("got %v and the messages %q, want a warning", err, messages)
		}
	})
}

package backuptest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/model/provenance"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// A disaster is the loss of a cluster of two nodes. The disk of one survives.
type disaster struct {
	t              *testing.T
	cluster        *nodetest.Cluster
	lost, survivor *nodetest.Machine
	seed           atomic.Pointer[string] // of the survivor
}

func runDisaster(t *testing.T, test func(t *testing.T, d *disaster)) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		d, ca := &disaster{t: t, cluster: cluster}, newCA(t)
		d.lost = cluster.Start(node.Config{Name: "lost", Authority: ca})
		d.seed.Store(new(d.lost.Node.MeshAddr()))
		seeds := func(context.Context) ([]string, error) { return []string{*d.seed.Load()}, nil }
		d.survivor = cluster.Start(node.Config{Name: "survivor", Authority: ca, Seeds: seeds})
		nodetest.AwaitReady(t, d.lost, d.survivor)
		test(t, d)
	})
}

// newCA returns the file of a new certificate authority.
func newCA(t *testing.T) string {
	ca, err := trust.NewAuthority(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	text, err := ca.Encode()
	file := filepath.Join(t.TempDir(), "authority.pem")
	if err := errors.Join(err, os.WriteFile(file, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}

func (d *disaster) converge() { nodetest.AwaitConverged(d.t, "ks", d.lost, d.survivor) }

// rebuild starts the first node of a new cluster with the old CA.
func (d *disaster) rebuild() *nodetest.Machine {
	d.lost.Crash()
	time.Sleep(time.Minute)
	m := d.cluster.Start(node.Config{Name: "new", Authority: d.lost.Config.Authority})
	nodetest.AwaitReady(d.t, m)
	return m
}

// restore restores s at m, and fails if that prints a warning.
func (d *disaster) restore(s saved, m *nodetest.Machine, wins string) {
	d.t.Helper()
	if _, messages, err := s.restore(m, backup.RestoreOptions{Wins: wins}, noHook); err != nil || messages != "" {
		d.t.Fatalf("restore: %v\n%s", err, messages)
	}
}

// join starts the survivor in the cluster of m, and waits until m has its keys.
func (d *disaster) join(m *nodetest.Machine) {
	d.seed.Store(new(m.Node.MeshAddr()))
	d.survivor.Start()
	nodetest.AwaitConverged(d.t, "ks", m, d.survivor)
}

// rejoin lets the survivor join m, and checks the keys of both. peers are the other running members.
func (d *disaster) rejoin(m *nodetest.Machine, want string, peers ...*nodetest.Machine) {
	d.t.Helper()
	d.seed.Store(new(m.Node.MeshAddr()))
	if !d.survivor.Running() {
		d.survivor.Start()
	}
	nodetest.AwaitReady(d.t, append(peers, m, d.survivor)...)
	nodetest.Settle(2 * time.Minute) // includes the removal of orphaned annotations
	nodetest.AwaitConverged(d.t, "ks", m, d.survivor)
	wantContents(d.t, m, want)
	wantContents(d.t, d.survivor, want)
}

// wantContents compares all values of "ks", including siblings.
func wantContents(t *testing.T, m *nodetest.Machine, want string) {
	t.Helper()
	ks := client.NewKeyspace(m.Node.API(), "ks")
	var got []string
	for changes, err := range client.Contents(t.Context(), ks) {
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range changes {
			text := strings.Join(append([]string{c.Key}, c.Path...), ".")
			switch c.Verb {
			case client.VerbPut:
				e, err := ks.Get(t.Context(), c.Key, &client.GetOptions{Siblings: true})
				if err != nil {
					t.Fatal(err)
				}
				text += "=" + string(e.Value)
				for _, s := range e.Siblings {
					text += "|" + string(s.Value)
				}
			case client.VerbMapPut, client.VerbLogAppend:
				text += "=" + string(c.Value)
			case client.VerbCounterAdd, client.VerbBoundedCreate:
				text += fmt.Sprint("=", c.N)
			}
			got = append(got, text)
		}
	}
	if got := strings.Join(got, " "); got != want {
		t.Errorf("%s has\n%s\nwant\n%s", m.Name(), got, want)
	}
}

func put(key, value string) client.Change {
	return client.Change{Verb: client.VerbPut, Key: key, Value: []byte(value)}
}

func del(key string) client.Change { return client.Change{Verb: client.VerbDelete, Key: key} }

func add(verb client.Verb, key string, n int64) client.Change {
	return client.Change{Verb: verb, Key: key, N: n}
}

func element(verb client.Verb, key, path string) client.Change {
	c := client.Change{Verb: verb, Key: key, Path: []string{path}}
	if verb == client.VerbMapPut {
		c.Value = []byte("v")
	}
	return c
}

func appendTo(key, value string) client.Change {
	return client.Change{Verb: client.VerbLogAppend, Key: key, Value: []byte(value)}
}

// staleBackup stops the survivor, changes a key of each type, and takes a backup, which has the keys in staleWant.
func (d *disaster) staleBackup() saved {
	update(d.t, d.survivor, put("deleted", "1"), put("same", "1"), put("replaced", "1"), add(client.VerbCounterAdd, "counter", 5),
		element(client.VerbSetAdd, "set", "a"), element(client.VerbSetAdd, "set", "b"),
		element(client.VerbMapPut, "map", "a"), element(client.VerbMapPut, "map", "b"), appendTo("log", "1"))
	d.converge()
	d.survivor.Stop()
	update(d.t, d.lost, del("deleted"), put("replaced", "2"), add(client.VerbCounterAdd, "counter", 2),
		element(client.VerbSetRemove, "set", "a"), element(client.VerbMapRemove, "map", "a"))
	return save(d.t, d.lost)
}

const staleWant = "counter=7 log=1 map.b=v replaced=2 same=1 set.b"

func TestOldNodeRevivesNothing(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		s := d.staleBackup()
		m := d.rebuild()
		d.restore(s, m, "")
		m.Crash()
		m.Start()
		d.rejoin(m, staleWant)
	})
}

func TestOldNodeRevivesNothingAtPeerOfRestoringNode(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		s := d.staleBackup()
		m := d.rebuild()
		agent := d.cluster.Start(node.Config{Name: "agent", Join: []string{m.JoinAddr(false)}})
		nodetest.AwaitReady(t, m, agent)
		if _, err := agent.Node.Restore(t.Context(), bytes.NewReader(s.file), &node.RestoreOptions{Keyspaces: []string{"ks"}}); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(5 * time.Second)
		agent.Crash()
		d.rejoin(m, staleWant)
	})
}

func TestOldNodeRevivesNothingInRecreatedKeyspace(t *testing.T) {
	for _, missedRemoval := range []bool{false, true} {
		t.Run(fmt.Sprint("missedRemoval=", missedRemoval), func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				update(t, d.survivor, put("removed", "1"))
				d.converge()
				if missedRemoval {
					d.survivor.Stop()
				}
				if err := d.lost.Node.RemoveKeyspace(t.Context(), "ks"); err != nil {
					t.Fatal(err)
				}
				nodetest.Settle(10 * time.Second)
				var s saved
				want := staleWant
				if missedRemoval {
					update(t, d.lost, put("k", "1"))
					s, want = save(t, d.lost), "k=1"
				} else {
					s = d.staleBackup()
				}
				m := d.rebuild()
				d.restore(s, m, "")
				d.rejoin(m, want)
			})
		})
	}
}

func TestOldNodeRevivesNothingAfterResumedRestore(t *testing.T) {
	for _, wins := range []string{backup.WinsBackup, backup.WinsMissing} {
		t.Run(wins, func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				s := d.staleBackup()
				m := d.rebuild()
				update(t, m, put("same", "1"), add(client.VerbCounterAdd, "counter", 7))
				d.restore(s, m, wins)
				d.rejoin(m, staleWant)
			})
		})
	}
}

func TestOldNodeKeepsItsOwnWrites(t *testing.T) {
	for _, history := range []string{"1h", "0"} { // a restore writes counters through the history, if there is one
		t.Run("history="+history, func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				session := put("session", "1")
				session.TTL = 30 * time.Second
				update(t, d.survivor, put("base", "10"), put("k", "1"), session, appendTo("log", "1"), element(client.VerbSetAdd, "set", "a"))
				if _, err := d.lost.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: &history}); err != nil {
					t.Fatal(err)
				}
				addToAll := func(n int64) {
					update(t, d.survivor, add(client.VerbCounterAdd, "counter", n), add(client.VerbIncrement, "base", n), add(client.VerbIncrement, "zero", n))
				}
				addToAll(5)
				d.converge()
				s := save(t, d.lost)
				addToAll(2)
				update(t, d.survivor, put("k", "2"), put("late", "1"), appendTo("log", "2"), element(client.VerbSetAdd, "set", "b"),
					client.Change{Verb: client.VerbPersist, Key: "session"})
				d.survivor.Stop()
				m := d.rebuild()
				d.restore(s, m, "")
				wantContents(t, m, "base=15 counter=5 k=1 log=1 set.a zero=5")
				d.rejoin(m, "base=17 counter=7 k=1|2 late=1 log=2 log=1 session=1 set.a set.b zero=7")
			})
		})
	}
}

// A backup has neither siblings nor ephemeral values.
func TestOldNodeKeepsWhatBackupOmits(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, put("k", "0"))
		d.converge()
		d.survivor.Stop()
		update(t, d.lost, put("k", "1"))
		d.lost.Stop()
		d.survivor.Start()
		update(t, d.survivor, put("k", "2"))
		d.lost.Start()
		nodetest.AwaitReady(t, d.lost, d.survivor)
		ephemeral := put("ephemeral", "1")
		ephemeral.Ephemeral = true
		update(t, d.survivor, ephemeral)
		d.converge()
		s := save(t, d.lost)
		m := d.rebuild()
		d.restore(s, m, "")
		d.rejoin(m, "ephemeral=1 k=2|1")
	})
}

func TestIncompleteRestoreDeletesNothingAtOldNode(t *testing.T) {
	const want = "a=1 set.a"
	for name, restore := range map[string]func(*testing.T, saved, *nodetest.Machine) string{
		"interrupted": func(t *testing.T, s saved, m *nodetest.Machine) string {
			failure := errors.New("interrupted")
			if _, _, err := s.restore(m, backup.RestoreOptions{}, func() error { return failure }); !errors.Is(err, failure) {
				t.Fatal(err)
			}
			return want
		},
		"dry run": func(t *testing.T, s saved, m *nodetest.Machine) string {
			update(t, m, put("z", "1"))
			if _, _, err := s.restore(m, backup.RestoreOptions{Wins: backup.WinsBackup, DryRun: true}, noHook); err != nil {
				t.Fatal(err)
			}
			return want + " z=1"
		},
		"kept key": func(t *testing.T, s saved, m *nodetest.Machine) string {
			update(t, m, element(client.VerbSetAdd, "set", "b"))
			if _, messages, err := s.restore(m, backup.RestoreOptions{Wins: backup.WinsMissing}, noHook); err != nil || !strings.Contains(messages, "empty the data directory") {
				t.Fatalf("got %v and no warning:\n%s", err, messages)
			}
			return "a=1|1 set.a set.b"
		},
	} {
		t.Run(name, func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				update(t, d.survivor, put("a", "1"), element(client.VerbSetAdd, "set", "a"))
				d.converge()
				d.survivor.Stop()
				s := save(t, d.lost)
				m := d.rebuild()
				d.rejoin(m, restore(t, s, m))
			})
		})
	}
}

// A process uses the same dots again in another keyspace.
func TestRestoreUnderAnotherNameDeletesNothingAtOldNode(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.survivor, put("a", "1"))
		if _, err := client.NewKeyspace(d.survivor.Node.API(), "other").Put(t.Context(), "b", nil, nil); err != nil {
			t.Fatal(err)
		}
		d.converge()
		d.survivor.Stop()
		s := save(t, d.lost)
		m := d.rebuild()
		if _, messages, err := s.restore(m, backup.RestoreOptions{As: "other"}, noHook); err != nil || messages != "" {
			t.Fatalf("restore: %v\n%s", err, messages)
		}
		d.rejoin(m, "a=1")
		if _, err := client.NewKeyspace(d.survivor.Node.API(), "other").Get(t.Context(), "b", nil); err != nil {
			t.Error(err)
		}
	})
}

func TestOldNodeKeepsLaterGeneration(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.survivor, put("a", "1"))
		d.converge()
		s := save(t, d.lost)
		if err := d.survivor.Node.RemoveKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		update(t, d.survivor, put("b", "1")) // has the dot that "a" had
		d.survivor.Stop()
		m := d.rebuild()
		d.restore(s, m, "")
		d.rejoin(m, "a=1 b=1")
	})
}

// A process also uses the same dots again in the next generation.
func TestRestoreOfRemovedKeyspaceAcceptsNewWrites(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.survivor, put("a", "1"))
		d.converge()
		s := save(t, d.lost)
		if err := d.lost.Node.RemoveKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(10 * time.Second)
		d.restore(s, d.lost, "")
		update(t, d.survivor, put("b", "1"))
		d.converge()
		wantContents(t, d.lost, "a=1 b=1")
	})
}

// During its initial sync, a replica lacks the keys that a restore finds equal.
func TestJoiningReplicaSupersedesNothing(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 2})
		update(t, all[0], put("a", "1"))
		nodetest.AwaitConverged(t, "ks", all...)
		n := all[1].Node
		if err := n.LeaveKeyspace(t.Context(), "ks", false); err != nil {
			t.Fatal(err)
		}
		cluster.Net.Isolate(all[1].Name())
		if err := n.JoinKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		records := provenance.Records{Summary: &provenance.Summary{Seen: crdt.Dots{{Inc: 1, Lo: 1, Hi: 1}}}}
		for _, step := range []string{provenance.Prepare, provenance.Apply} {
			call := &client.Call{Op: client.OpSupersede, Keyspace: "ks", Key: step, Value: records.Append(nil)}
			if _, err := n.API().Call(t.Context(), call); !errors.Is(err, client.ErrJoining) {
				t.Errorf("%s: got %v, want ErrJoining", step, err)
			}
		}
	})
}

// The circuit breaker only delays the deletion of many keys, and the provenance of many counters takes several pages.
func TestOldNodeWithManyKeys(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		const keys = 3000
		each := func(m *nodetest.Machine, change func(i int) client.Change) {
			for first := 0; first < keys; first += 500 {
				var changes []client.Change
				for i := range 500 {
					changes = append(changes, change(first+i))
				}
				update(t, m, changes...)
			}
		}
		increment := func(i int) client.Change { return add(client.VerbIncrement, fmt.Sprintf("c%04d", i/2), 1) }
		each(d.survivor, increment)
		each(d.survivor, func(i int) client.Change { return put(fmt.Sprint("k", i), "1") })
		d.converge()
		d.cluster.Net.Isolate(d.survivor.Name())
		each(d.lost, func(i int) client.Change { return del(fmt.Sprint("k", i)) })
		s := save(t, d.lost)
		each(d.survivor, increment)
		d.survivor.Stop()
		d.cluster.Net.Heal()
		m := d.rebuild()
		d.restore(s, m, "")
		var want []string
		for i := range keys / 2 {
			want = append(want, fmt.Sprintf("c%04d=4", i))
		}
		d.rejoin(m, strings.Join(want, " "))
	})
}

// A key whose expiry a client keeps extending has expired in the backup, but not at the old node.
func TestOldNodeKeepsExtendedKeys(t *testing.T) {
	for ttl, plain := range map[time.Duration]string{
		30 * time.Second: "1", // ends before the restore
		2 * time.Minute:  "1", // ends after the old node has joined
		time.Hour:        "1|1",
	} {
		t.Run(ttl.String(), func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				expireAll := func(ttl time.Duration) {
					for _, key := range []string{"base", "counter", "map", "plain", "zero"} {
						update(t, d.survivor, client.Change{Verb: client.VerbExpire, Key: key, TTL: ttl})
					}
				}
				update(t, d.survivor, put("base", "10"), add(client.VerbCounterAdd, "counter", 3), element(client.VerbMapPut, "map", "a"), put("plain", "1"))
				d.converge()
				update(t, d.lost, add(client.VerbCounterReset, "counter", 0))
				d.converge()
				update(t, d.survivor, add(client.VerbIncrement, "base", 5), add(client.VerbCounterAdd, "counter", 5), add(client.VerbIncrement, "zero", 5))
				expireAll(ttl)
				d.converge()
				s := save(t, d.lost)
				expireAll(2 * time.Hour)
				d.survivor.Stop()
				m := d.rebuild()
				d.restore(s, m, "")
				d.rejoin(m, "base=15 base counter=5 counter map.a=v map plain="+plain+" zero=5 zero")
			})
		})
	}
}

// A group claim covers every writer that has started since the cluster was formed, and would move their
// restored dots to the later generation.
func TestStandbyClusterKeepsLaterGeneration(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		time.Sleep(time.Minute)
		m := d.cluster.Start(node.Config{Name: "standby", Authority: d.lost.Config.Authority})
		nodetest.AwaitReady(t, m)
		agent := d.cluster.Start(node.Config{Name: "agent", Join: []string{m.JoinAddr(false)}})
		nodetest.AwaitReady(t, m, agent)
		d.survivor.Stop()
		time.Sleep(time.Minute)
		d.survivor.Start()
		nodetest.AwaitReady(t, d.lost, d.survivor)
		update(t, d.survivor, put("a", "1"))
		d.converge()
		d.restore(save(t, d.lost), m, "")
		if err := d.survivor.Node.RemoveKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		update(t, d.survivor, put("b", "1")) // has the dot that "a" had
		d.survivor.Stop()
		d.lost.Crash()
		d.rejoin(m, "a=1 b=1", agent)
	})
}

// Only the horizon of the backup says that the writes of a retired incarnation were deleted.
func TestOldNodeRevivesNothingOfRetiredWriter(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.survivor, put("deleted", "1"))
		d.converge()
		// The horizon stays below the running incarnations, so they must be newer than the survivor's.
		d.lost.Config.SealAfter, d.lost.Config.RetireAfter, d.lost.Config.ReapAfter = 5*time.Second, time.Millisecond, time.Minute
		d.lost.Restart()
		peer := d.cluster.Start(node.Config{
			Name: "peer", Join: []string{d.lost.JoinAddr(false)}, SealAfter: 5 * time.Second, RetireAfter: time.Millisecond, ReapAfter: time.Minute,
		})
		nodetest.AwaitReady(t, d.lost, d.survivor, peer)
		d.survivor.Stop()
		update(t, d.lost, del("deleted"), put("k", "1"))
		nodetest.Settle(5 * time.Minute)
		s := save(t, d.lost)
		peer.Crash()
		m := d.rebuild()
		d.restore(s, m, "")
		d.rejoin(m, "k=1")
	})
}

func TestOldNodeRevivesNothingInFrozenKeyspace(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		d.staleBackup()
		if _, err := d.lost.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{Frozen: new(true)}); err != nil {
			t.Fatal(err)
		}
		s := save(t, d.lost)
		m := d.rebuild()
		d.restore(s, m, "")
		d.rejoin(m, staleWant)
	})
}

func TestOldNodeKeepsAddsToCounterSavedAsZero(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.survivor, add(client.VerbCounterAdd, "counter", 5))
		update(t, d.lost, add(client.VerbCounterAdd, "counter", -5))
		d.converge()
		s := save(t, d.lost)
		update(t, d.survivor, add(client.VerbCounterAdd, "counter", 2))
		d.survivor.Stop()
		m := d.rebuild()
		d.restore(s, m, "")
		d.rejoin(m, "counter=2")
	})
}

func TestOldNodeKeepsAddsToResetCounter(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.survivor, add(client.VerbCounterAdd, "counter", 5))
		d.converge()
		update(t, d.lost, add(client.VerbCounterReset, "counter", 0))
		d.converge()
		update(t, d.survivor, add(client.VerbCounterAdd, "counter", 1))
		d.converge()
		s := save(t, d.lost)
		update(t, d.survivor, add(client.VerbCounterAdd, "counter", 2))
		d.survivor.Stop()
		m := d.rebuild()
		d.restore(s, m, "")
		d.rejoin(m, "counter=3")
	})
}

// A restore into the cluster that the backup is from has no old nodes to warn of.
func TestRestoreIntoEmptiedKeyspaceAtNodeWithoutReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 2})
		update(t, all[0], put("a", "1"))
		nodetest.AwaitConverged(t, "ks", all...)
		if err := all[1].Node.LeaveKeyspace(t.Context(), "ks", false); err != nil {
			t.Fatal(err)
		}
		s := save(t, all[0])
		update(t, all[0], del("a"))
		if _, messages, err := s.restore(all[1], backup.RestoreOptions{}, noHook); err != nil || messages != "" {
			t.Fatalf("restore: %v\n%s", err, messages)
		}
		wantContents(t, all[0], "a=1")
	})
}

// The writers of a backup have no cells in the new cluster. Retiring them would delete the cells that the backup omits.
func TestYoungClusterRetiresNoWriterOfBackup(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		const retireAfter = 10 * time.Minute
		session := put("session", "1")
		session.TTL = retireAfter + 2*time.Minute
		update(t, d.survivor, put("k", "1"), session)
		d.converge()
		time.Sleep(retireAfter)
		s := save(t, d.lost)
		update(t, d.survivor, client.Change{Verb: client.VerbPersist, Key: "session"})
		d.survivor.Stop()
		d.lost.Crash()
		start := func(cfg node.Config) *nodetest.Machine {
			cfg.SealAfter, cfg.ReapAfter, cfg.RetireAfter = 5*time.Second, time.Minute, retireAfter
			return d.cluster.Start(cfg)
		}
		m := start(node.Config{Name: "new", Authority: d.lost.Config.Authority})
		nodetest.AwaitReady(t, m)
		d.restore(s, m, "")
		agent := start(node.Config{Name: "agent", Join: []string{m.JoinAddr(false)}})
		time.Sleep(retireAfter / 2)
		d.rejoin(m, "k=1 session=1", agent)
	})
}

// Each expiring key leaves a gap in the restored clock.
func TestEraseAfterRestoreOfExpiringKeys(t *testing.T) {
	tier.RequireFull(t)
	runDisaster(t, func(t *testing.T, d *disaster) {
		d.survivor.Stop()
		for batch := range 120 {
			var changes []client.Change
			for i := range 250 {
				expiring := put(fmt.Sprint(batch, "/", i), "1")
				expiring.TTL = 30 * time.Second
				changes = append(changes, expiring, put("secret", "1"))
			}
			update(t, d.lost, changes...)
		}
		s, m := save(t, d.lost), d.rebuild()
		d.restore(s, m, "")
		update(t, m, del("secret"))
		if _, err := m.Node.Erase(t.Context(), "ks", "secret"); err != nil {
			t.Error(err)
		}
	})
}

func TestResumedRestoreWithoutReplicaWarns(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		s, m := d.staleBackup(), d.rebuild()
		agent := d.cluster.Start(node.Config{Name: "agent", Authority: m.Config.Authority, Keyspaces: []string{"other"}, Join: []string{m.Node.MeshAddr()}})
		nodetest.AwaitReady(t, m, agent)
		update(t, m, put("same", "1"))
		nodetest.Settle(5 * time.Second)
		_, messages, err := s.restore(agent, backup.RestoreOptions{Wins: backup.WinsBackup}, noHook)
		if err != nil || !strings.Contains(messages, "could bring back deleted keys") {
			t.Errorf("got %q and error %v, want a warning about old nodes", messages, err)
		}
	})
}

func TestOldNodeJoinsDuringRestore(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		s, m := d.staleBackup(), d.rebuild()
		_, messages, err := s.restore(m, backup.RestoreOptions{}, beforeFirstWrite(func() {
			d.seed.Store(new(m.Node.MeshAddr()))
			d.survivor.Start()
			time.Sleep(5 * time.Second)
		}))
		if err != nil || !strings.Contains(messages, "has joined meanwhile") {
			t.Fatalf("got %q and error %v, want a warning about the old node", messages, err)
		}
		if _, _, err := s.restore(m, backup.RestoreOptions{Wins: backup.WinsBackup, Exact: true}, noHook); err != nil {
			t.Fatal(err)
		}
		d.rejoin(m, staleWant)
	})
}

func TestRestoreOfUnwrittenKeyspaceDoesNotWarn(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		if _, err := d.lost.Node.Keyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		d.converge()
		d.survivor.Stop()
		d.restore(save(t, d.lost), d.rebuild(), "")
	})
}

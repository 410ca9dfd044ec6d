package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

const erasedSecret = "correct-horse-battery-staple"

// keyspaceKinds lists the ways in which a keyspace named ks can be stored.
var keyspaceKinds = map[string]client.KeyspaceSpec{
	"eventual":   {Name: "ks"},
	"shared log": {Name: "ks", Mode: "strong"},
	"own log":    {Name: "ks", Mode: "strong", OwnLog: true},
}

// forEachKind runs test in a cluster of the given shape, once for each of keyspaceKinds.
func forEachKind(t *testing.T, shape nodetest.Shape, test func(t *testing.T, all []*nodetest.Machine, strong bool)) {
	t.Parallel()
	for name, spec := range keyspaceKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				all := cluster.Form(shape)
				if err := all[0].Node.CreateKeyspace(t.Context(), spec); err != nil {
					t.Fatal(err)
				}
				test(t, all, spec.Mode == "strong")
			})
		})
	}
}

// filesWithSecret returns the files that contain erasedSecret. The write-ahead log XORs its records with
// a pattern of eight bytes, which XORing each byte with the one eight places later cancels.
func filesWithSecret(machines ...*nodetest.Machine) (files []string) {
	unmask := func(b []byte) []byte {
		for i := range max(len(b)-8, 0) {
			b[i] ^= b[i+8]
		}
		return b[:max(len(b)-8, 0)]
	}
	for _, m := range machines {
		_ = filepath.WalkDir(m.Disk.Dir, func(path string, _ fs.DirEntry, _ error) error {
			b, _ := os.ReadFile(path) // fails for directories, and for files that the node has just deleted
			masked := strings.HasPrefix(filepath.Base(path), "wal-")
			if bytes.Contains(b, []byte(erasedSecret)) || masked && bytes.Contains(unmask(b), unmask([]byte(erasedSecret))) {
				files = append(files, m.Name()+strings.TrimPrefix(path, m.Disk.Dir))
			}
			return nil
		})
	}
	return files
}

// awaitErasure waits until all nodes are done, except those named, which must be down.
func awaitErasure(t *testing.T, at *nodetest.Machine, key string, down ...string) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		e, err := at.Node.Erasure(t.Context(), "ks", key)
		for _, n := range e.Nodes {
			want := client.ErasureDone
			if slices.Contains(down, n.Name) {
				want = client.ErasureDown
			}
			if n.State != want {
				return fmt.Errorf("got %+v, want the state %s", n, want)
			}
		}
		return err
	})
}

// writeSteadily writes to ks until the returned function is called, which returns the last value.
func writeSteadily(t *testing.T, ks client.Keyspace) (stop func() string) {
	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	var last string
	writer.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := ks.Put(within(t, time.Minute), "busy", fmt.Append(nil, i), nil); err != nil {
				t.Errorf("a write failed during the erasure: %v", err)
			}
			last = fmt.Sprint(i)
			time.Sleep(100 * time.Millisecond)
		}
	})
	return func() string {
		cancel()
		writer.Wait()
		return last
	}
}

func TestEraseUnderWrites(t *testing.T) {
	shape := nodetest.Shape{Servers: 3, Agents: 3, Configure: func(cfg *node.Config) {
		if cfg.Name == "a3" {
			cfg.Keyspaces = []string{"other"}
		}
	}}
	forEachKind(t, shape, func(t *testing.T, all []*nodetest.Machine, strong bool) {
		ctx, s1, s3, a1, a2, outsider := t.Context(), all[0], all[2], all[3], all[4], all[5]
		a1.Node.KeepOrderedReplica("ks")
		ks := open(t, s1, "ks")
		var cursor client.Cursor
		w := mustWatch(t, ks, "", nil)
		_ = nextOf(t, w, func(ev client.Event) bool { cursor = ev.Cursor; return synced(ev) })
		mustPut(t, ks, "other", "kept", nil)
		mustPut(t, ks, "key", erasedSecret, nil)
		nodetest.Settle(25 * time.Second) // the idle store checkpoints its log
		stop := writeSteadily(t, ks)
		mustPut(t, ks, "key", erasedSecret+"-2", nil)
		nodetest.Settle(time.Second)
		s3.Stop()
		a2.Stop()
		nodetest.Settle(5 * time.Second)
		beforeErasure := time.Now()
		nodetest.Settle(5 * time.Second)
		if strong { // the result, which is retained for retries, has the old value
			must(openStrong(t, s1.Node, "ks").Txn(ctx, &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "key", Value: []byte("new"), Prev: true}}}}))
		} else {
			mustPut(t, ks, "key", "new", nil)
		}
		nodetest.Settle(time.Second)
		damaged := filepath.Join(a1.Disk.Dir, "damaged-1")
		if err := errors.Join(os.Mkdir(damaged, 0o700), os.WriteFile(filepath.Join(damaged, "meshkv.db"), []byte(erasedSecret), 0o600)); err != nil {
			t.Fatal(err)
		}
		for _, m := range all[:5] {
			if filesWithSecret(m) == nil {
				t.Fatalf("%s has never stored the secret", m.Name())
			}
		}

		e := must(outsider.Node.Erase(ctx, "ks", "key"))
		if !e.Live || e.Done() || len(e.Nodes) != len(all) || (e.Compacted > 0) != strong {
			t.Errorf("got %+v", e)
		}
		nodetest.Await(t, "a1 reports its damaged files", func() bool {
			n := must(outsider.Node.Erasure(ctx, "ks", "key")).Nodes[0]
			return n.State == client.ErasureUnsupported && strings.Contains(n.Detail, damaged)
		})
		if files := filesWithSecret(a1); len(files) != 1 {
			t.Errorf("got the secret in %v, want it only in the damaged file", files)
		}
		if err := os.RemoveAll(damaged); err != nil {
			t.Fatal(err)
		}
		awaitErasure(t, outsider, "key", "s3", "a2")
		if files := filesWithSecret(s1, all[1], a1, outsider); files != nil {
			t.Errorf("the nodes that are done have the secret in %v", files)
		}
		s3.Start()
		a2.Start()
		nodetest.Settle(time.Second)
		a2.Crash() // at some point of its erasure
		a2.Start()
		awaitErasure(t, outsider, "key")
		if files := filesWithSecret(all...); files != nil {
			t.Errorf("the secret is in %v", files)
		}

		var answers []any
		for _, m := range all {
			h, _ := m.Node.History(ctx, "ks", "key", nil) // a strong keyspace has none
			for _, ev := range h.Events {
				answers = append(answers, ev.Value)
			}
			past, _ := m.Node.ChangesSince(ctx, "ks", "", client.PastOptions{Moment: client.Moment{Ago: time.Hour, Node: m.Name()}}) // only keepers answer
			for _, c := range past.Changes {
				for _, v := range []*client.PastValue{c.Old, c.New} {
					if v != nil {
						answers = append(answers, v.Value)
					}
				}
			}
		}
		if resumed, err := ks.Watch(ctx, "key", &client.WatchOptions{From: cursor}); err == nil {
			defer resumed.Close()
			_ = nextOf(t, resumed, func(ev client.Event) bool {
				answers = append(answers, ev.Entry.Value)
				return string(ev.Entry.Value) == "new"
			})
		}
		if strings.Contains(fmt.Sprintf("%s", answers), erasedSecret) {
			t.Errorf("an answer has the secret: %s", answers)
		}

		// The history of other keys, and of the value that was current, is intact.
		mustPut(t, ks, "key", "newer", nil)
		nodetest.Settle(3 * time.Second)
		if p, err := s1.Node.GetAt(ctx, "ks", "key", client.Moment{Ago: 4 * time.Second}); err != nil || p.Entry == nil || string(p.Entry.Value) != "new" {
			t.Errorf("the value that was current: got %+v, %v", p, err)
		}
		if p, err := s1.Node.GetAt(ctx, "ks", "busy", client.Moment{At: beforeErasure}); err != nil || p.Entry == nil {
			t.Errorf("another key before the erasure: got %+v, %v", p, err)
		}

		last := stop()
		nodetest.Settle(time.Second)
		for _, m := range all {
			m.Crash()
		}
		for _, m := range all {
			m.Start()
		}
		nodetest.AwaitReady(t, all...)
		for _, m := range all[:3] {
			for key, want := range map[string]string{"key": "newer", "other": "kept", "busy": last} {
				awaitValue(t, open(t, m, "ks"), key, want)
			}
		}
	})
}

// The deletion is the keyspace's last change, or the value has only expired.
func TestEraseIdleKeyspace(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 1}, func(t *testing.T, all []*nodetest.Machine, _ bool) {
		ks := open(t, all[0], "ks")
		for _, ttl := range []time.Duration{0, time.Second} {
			mustPut(t, ks, "key", erasedSecret, &client.PutOptions{TTL: ttl})
			if nodetest.Settle(2 * time.Second); ttl == 0 {
				mustDelete(t, ks, "key")
			}
			if e := must(all[0].Node.Erase(t.Context(), "ks", "key")); e.Live {
				t.Errorf("TTL %v: the key counts as live", ttl)
			}
			awaitErasure(t, all[0], "key")
			if files := filesWithSecret(all...); files != nil {
				t.Errorf("TTL %v: the secret is in %v", ttl, files)
			}
			all[0].Restart()
			nodetest.AwaitReady(t, all...)
			ks = open(t, all[0], "ks")
		}
		if _, err := all[0].Node.Erase(t.Context(), "typo", "key"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("erasing in a missing keyspace: got %v", err)
		}
	})
}

func TestTurningHistoryOffErases(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 1, Agents: 1}, func(t *testing.T, all []*nodetest.Machine, strong bool) {
		ks := open(t, all[0], "ks")
		mustPut(t, ks, "key", erasedSecret, nil)
		nodetest.Settle(25 * time.Second)
		mustDelete(t, ks, "key")
		nodetest.Settle(time.Second)
		must(all[1].Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: new("0")}))
		awaitErasure(t, all[1], "")
		if files := filesWithSecret(all...); files != nil {
			t.Errorf("the secret is in %v", files)
		}
		for _, m := range all {
			if strong {
				break
			}
			if h := must(m.Node.History(t.Context(), "ks", "key", nil)); slices.ContainsFunc(h.Events, func(e client.HistoryEvent) bool { return e.Value != nil }) {
				t.Errorf("%s remembers %+v", m.Name(), h.Events)
			}
		}
		mustPut(t, ks, "key", erasedSecret, nil)
		nodetest.Settle(time.Second)
		mustRemove(t, all[0].Node, "ks")
		checkNothingKept(t, all)
	})
}

// An erasure that cannot finish leaves the later changes in the change feed.
func TestUnfinishedErasureKeepsFeed(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Agents: 1})[0]
		ks := open(t, m, "ks")
		mustPut(t, ks, "key", "a", nil)
		blockErasures(t, m)
		must(m.Node.Erase(t.Context(), "ks", "key"))
		nodetest.Settle(time.Second)
		mustPut(t, ks, "key", "b", nil)
		mustPut(t, ks, "key", "c", nil)
		nodetest.Settle(time.Minute)
		if h := must(m.Node.History(t.Context(), "ks", "key", nil)); len(h.Events) < 2 {
			t.Errorf("got %+v, want the two changes after the erasure", h.Events)
		}
	})
}

// blockErasures keeps the machines from finishing an erasure until the returned function is called.
func blockErasures(t *testing.T, machines ...*nodetest.Machine) (unblock func()) {
	each := func(do func(path string) error) {
		for _, m := range machines {
			if err := do(filepath.Join(m.Disk.Dir, "erased")); err != nil {
				t.Fatal(err)
			}
		}
	}
	each(func(path string) error { return os.Mkdir(path, 0o700) })
	return func() { each(os.Remove) }
}

// Erasing takes admin permission, and reading a removed keyspace also takes read permission.
func TestErasePermissions(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, ks := within(t, time.Minute), []string{"ks"}
		all := cluster.Form(nodetest.Shape{Servers: 1, Agents: 1, Secured: true})
		dial := func(name string, access client.AccessChange) *client.Client {
			access.Token = true
			return all[0].Client(&client.DialOptions{AccessToken: must(socketClient(t, all[0]).ChangeAccess(ctx, name, access)).Token})
		}
		user, admin, both := dial("user", client.AccessChange{Read: ks, Write: ks}), dial("admin", client.AccessChange{Admin: ks}), dial("both", client.AccessChange{Admin: ks, Read: ks})
		mustPut(t, open(t, all[0], "ks"), "key", "v", nil)
		nodetest.AwaitConverged(t, "ks", all...)
		_, eraseErr := all[1].Node.Erase(ctx, "ks", "key")
		_, restoreErr := all[1].Node.RestoreKeyspace(ctx, "ks", nil)
		for _, err := range []error{eraseErr, restoreErr} {
			if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "s1") {
				t.Errorf("at an agent: got %v, want a refusal that names the server", err)
			}
		}
		must(admin.Erase(ctx, "ks", "key"))
		nodetest.Await(t, "the erasure is done", func() bool { return must(admin.Erasure(ctx, "ks", "key")).Done() })
		mustRemove(t, admin, "ks")
		nodetest.Settle(time.Second)

		read := &client.Call{Op: client.OpReadRemoved, Keyspace: "ks", Key: "eventual/0/0", Member: "a1"}
		must(both.Call(ctx, read))
		if _, err := admin.Call(ctx, read); !errors.Is(err, client.ErrDenied) {
			t.Errorf("reading the copy without read permission: got %v", err)
		}
		for _, op := range []client.Operation{client.OpErase, client.OpEraseKeyspace, client.OpErasure, client.OpRemovedKeyspaces, client.OpReadRemoved} {
			if _, err := user.Call(ctx, &client.Call{Op: op, Keyspace: "ks", Key: read.Key}); !errors.Is(err, client.ErrDenied) {
				t.Errorf("%v without admin permission: got %v", op, err)
			}
		}
	})
}

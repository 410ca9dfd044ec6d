//go:build linux || darwin

package files

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A faultyEraser calls a hook before each erasure, and can fail to read the history.
type faultyEraser struct {
	Eraser
	beforeErase func() error
	historyErr  error
}

func (f faultyEraser) Erase(ctx context.Context, keyspace, key string) (client.Erasure, error) {
	if err := f.beforeErase(); err != nil {
		return client.Erasure{}, err
	}
	return f.Eraser.Erase(ctx, keyspace, key)
}

func (f faultyEraser) ChangesSince(ctx context.Context, keyspace, prefix string, o client.PastOptions) (client.Past, error) {
	past, err := f.Eraser.ChangesSince(ctx, keyspace, prefix, o)
	return past, cmp.Or(f.historyErr, err)
}

func TestEraseUnderFaults(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1}), copies: true}
		f.addHosts(f.agents...)
		h := f.hosts[0]
		defer func() { h.kill() }()
		f.push(h.Machine, tree{"a": "1", ".env": "secret"})
		must(t, os.WriteFile(filepath.Join(h.dir, ".env"), []byte("secret, edited"), 0o644))
		h.kill()
		nodetest.Settle(10 * time.Second)

		store, calls := f.store(h.Machine), 0
		eraser := faultyEraser{Eraser: h.Node, beforeErase: func() error {
			if calls++; calls == 1 {
				f.push(h.Machine, tree{"a": "2", ".env": "secret"})
			} else if calls == 3 {
				return client.ErrTimeout
			}
			return nil
		}}
		erase := func() error {
			nodetest.Settle(time.Second)
			erased, err := store.Erase(t.Context(), eraser, ".env", PublishOptions{Wait: time.Minute, Progress: func(line string) { t.Log(line) }})
			return cmp.Or(err, erased.Unsearched)
		}
		wantError(t, erase(), "has arrived meanwhile")
		wantError(t, erase(), "only partly erased")
		eraser.historyErr = client.ErrTimeout
		wantError(t, erase(), "cannot be searched")
		eraser.historyErr = nil
		must(t, erase())

		f.push(h.Machine, v1)
		_, err := store.Prune(t.Context(), 1)
		must(t, err)
		h.start()
		nodetest.Settle(time.Minute)
		f.await(v1, h)
		_, err = store.getChunk(t.Context(), plan.Sum([]byte("secret")))
		if state := fmt.Sprint(readTree(h.stateDir)); strings.Contains(state, "secret") || err == nil {
			t.Errorf("reading the chunk returns %v, and the host has %s", err, state)
		}
	})
}

func TestEraseCoversOutputAndReplacesAFailedPush(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1})}
		f.addHosts(f.agents...)
		h, store := f.hosts[0], f.store(f.agents[0])
		defer h.kill()
		nodetest.Settle(10 * time.Second)
		first := f.push(h.Machine, v1)
		bad := f.startPush(h.Machine, tree{"a": "1", "verdict": "fail check"}, "100%", pushOptions{})
		wantError(t, bad.wait(), "syntax error")
		nodetest.Settle(time.Second)
		then := client.Moment{At: time.Now()}
		quotes := func() int {
			nodetest.Settle(20 * time.Second)
			snap, err := store.Snapshot(t.Context())
			must(t, err)
			text := fmt.Sprint(snap)
			for _, key := range []string{site.pushKey(bad.Push.ID), site.reportKey("a1")} {
				if past, _ := h.Node.GetAt(t.Context(), site.Keyspace, key, then); past.Entry != nil {
					text += string(past.Entry.Value)
				}
			}
			return strings.Count(text, "syntax error")
		}
		erase := func(name string) error {
			erased, err := store.Erase(t.Context(), h.Node, name, PublishOptions{Wait: time.Minute, Progress: func(line string) { t.Log(line) }})
			return cmp.Or(err, erased.Unsearched)
		}
		before := quotes()
		h.failReload.Store(true)
		wantError(t, erase("verdict"), "first push files that work")
		snap, err := store.Snapshot(t.Context())
		if current, _ := snap.Pushes.Current(); err != nil || current.Erased != "" || current.Contents() != first.Push.Contents() {
			t.Errorf("the current push is %+v, %v", current, err)
		}
		must(t, erase("verdict"))
		if after := quotes(); before != 4 || after != 0 {
			t.Errorf("the output was in %d places, and is in %d", before, after)
		}
		must(t, erase("sub")) // the erased records do not disturb the search
	})
}

// Erasing the record of a deleted push also erases the only way to find its other files.
func TestEraseLeavesNoUnfindableSecret(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1})}
		f.addHosts(f.agents...)
		h, store := f.hosts[0], f.store(f.agents[0])
		defer h.kill()
		nodetest.Settle(10 * time.Second)
		bad := f.startPush(h.Machine, tree{"key": "secret", "verdict": "fail check"}, "100%", pushOptions{})
		wantError(t, bad.wait(), "syntax error")
		nodetest.Settle(time.Second)
		then := client.Moment{At: time.Now()}
		f.push(h.Machine, v1)
		nodetest.Settle(time.Second)
		must(t, store.delete(t.Context(), site.pushKey(bad.Push.ID)))
		nodetest.Settle(time.Second)

		_, err := store.Erase(t.Context(), h.Node, "verdict", PublishOptions{Wait: time.Minute, Progress: func(string) {}})
		must(t, err)
		nodetest.Settle(20 * time.Second)
		if past, _ := h.Node.GetAt(t.Context(), site.Keyspace, site.chunkKey(plan.Sum([]byte("secret"))), then); past.Entry != nil {
			t.Errorf("the history still has %q", past.Entry.Value)
		}
		f.await(v1, h)
	})
}

func TestRejectedErasureSparesANewerPush(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1})}
		m := f.agents[0]
		for _, contents := range []string{"former", "rejected", "newer"} {
			f.push(m, tree{"a": contents})
		}
		e := erasure{Store: f.store(m), opts: PublishOptions{Wait: time.Minute, Progress: func(string) {}}}
		before, err := e.Snapshot(t.Context())
		must(t, err)
		must(t, e.pushAgain(t.Context(), before.Pushes[2], before.Pushes[1]))
		after, err := e.Snapshot(t.Context())
		must(t, err)
		if got, want := after.Pushes[0].ID, before.Pushes[0].ID; got != want {
			t.Errorf("the newest push is %s, want %s", got, want)
		}
	})
}

// withoutHistory is an Eraser that finds no deleted push, as in a keyspace whose history is off.
type withoutHistory struct{ Eraser }

func (withoutHistory) ChangesSince(context.Context, string, string, client.PastOptions) (client.Past, error) {
	return client.Past{}, nil
}

func TestEraseCanBeRepeatedWithoutHistory(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1})}
		f.addHosts(f.agents...)
		h, store := f.hosts[0], f.store(f.agents[0])
		defer h.kill()
		nodetest.Settle(10 * time.Second)
		f.push(h.Machine, v1)
		o := PublishOptions{Wait: time.Minute, Progress: func(string) {}}
		for failAt := 1; ; failAt++ {
			bad := f.startPush(h.Machine, tree{"a": "1", "verdict": "fail check"}, "100%", pushOptions{})
			wantError(t, bad.wait(), "syntax error")
			nodetest.Settle(time.Second)
			then, calls := client.Moment{At: time.Now()}, 0
			eraser := faultyEraser{Eraser: withoutHistory{h.Node}, beforeErase: func() error {
				if calls++; calls == failAt {
					return client.ErrTimeout
				}
				return nil
			}}
			if _, err := store.Erase(t.Context(), eraser, "verdict", o); err == nil {
				return
			}
			_, err := store.Erase(t.Context(), eraser, "verdict", o)
			must(t, err)
			nodetest.Settle(20 * time.Second)
			for _, key := range []string{site.pushKey(bad.Push.ID), site.reportKey("a1")} {
				if past, _ := h.Node.GetAt(t.Context(), site.Keyspace, key, then); past.Entry != nil {
					t.Errorf("after a failure of call %d, the node still has %s", failAt, past.Entry.Value)
				}
			}
		}
	})
}

// A push by version 0.5, or from the other side of a partition, does not list the earlier exclusions.
func TestHostKeepsFileOfMissedExclusion(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1}), copies: true}
		f.addHosts(f.agents...)
		h, store := f.hosts[0], f.store(f.agents[0])
		defer func() { h.kill() }()
		nodetest.Settle(10 * time.Second)
		all := tree{"a": "1", ".env": "secret"}
		f.push(h.Machine, all)
		h.kill()
		for _, step := range []struct {
			files    tree
			excludes []string
		}{{all, []string{".env"}}, {tree{"a": "2"}, nil}} {
			content, err := ReadDir(writeTree(t, step.files), step.excludes...)
			must(t, err)
			draft, err := store.Prepare(t.Context(), content, DraftOptions{})
			must(t, err)
			if step.excludes == nil {
				draft.record.Kept = nil
			}
			_, err = store.Publish(t.Context(), draft, PublishOptions{Progress: func(string) {}})
			must(t, err)
		}
		h.start()
		f.await(tree{"a": "2", ".env": "secret"}, h)

		// The next push lists them again, because the excluding push will be pruned.
		content, err := ReadDir(writeTree(t, tree{"a": "3"}))
		must(t, err)
		draft, err := store.Prepare(t.Context(), content, DraftOptions{})
		must(t, err)
		if !slices.Equal(draft.record.Kept, []string{".env"}) {
			t.Errorf("the push lists the excluded files %q", draft.record.Kept)
		}
	})
}

// After the excluding push is pruned, the host cannot tell an exclusion from a removal, however old its files are.
func TestHostSavesFileOfPrunedExclusion(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1}), copies: true}
		f.addHosts(f.agents...)
		h, store := f.hosts[0], f.store(f.agents[0])
		defer func() { h.kill() }()
		nodetest.Settle(10 * time.Second)
		f.push(h.Machine, tree{"a": "1", ".env": "secret"})
		h.kill()
		var pruned string
		for i := range 2 {
			content, err := ReadDir(writeTree(t, tree{"a": fmt.Sprint(i + 2)}))
			must(t, err)
			draft, err := store.Prepare(t.Context(), content, DraftOptions{})
			must(t, err)
			_, err = store.Publish(t.Context(), draft, PublishOptions{Progress: func(string) {}})
			must(t, err)
			pruned = draft.record.Base
		}
		conn := h.Client(nil)
		_, err := client.NewKeyspace(conn, site.Keyspace).Delete(t.Context(), site.pushKey(pruned), nil)
		must(t, err)
		conn.Close()
		h.Machine.Stop()
		time.Sleep(60 * 24 * time.Hour)
		h.Machine.Start()
		h.start()
		f.await(tree{"a": "3"}, h)
		saved, _ := filepath.Glob(filepath.Join(h.stateDir, "*", "edited", "*", "*"))
		if len(saved) != 1 || filepath.Base(saved[0]) != ".env" {
			t.Errorf("the host has saved %q, want only .env", saved)
		}
	})
}

func TestExcludedFileStaysUntilItIsErased(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1}), copies: true}
		f.addHosts(f.agents...)
		h, store := f.hosts[0], f.store(f.agents[0])
		defer h.kill()
		nodetest.Settle(10 * time.Second)
		all, o := tree{"a": "1", ".env": "secret"}, PublishOptions{Wait: time.Minute, Progress: func(string) {}}
		f.push(h.Machine, all)
		content, err := ReadDir(writeTree(t, all), ".env")
		must(t, err)
		draft, err := store.Prepare(t.Context(), content, DraftOptions{})
		must(t, err)
		if len(draft.Changes) > 0 || !strings.Contains(fmt.Sprint(draft.Notes), "keep these excluded files") {
			t.Errorf("got the changes %v, and the notes %q", draft.Changes, draft.Notes)
		}
		_, err = store.Publish(t.Context(), draft, o)
		must(t, err)
		f.await(all, h)

		h.failReload.Store(true)
		_, err = store.Erase(t.Context(), h.Node, ".env", o)
		wantError(t, err, "was not erased")
		nodetest.Settle(time.Minute)
		f.await(all, h)
		_, err = store.Erase(t.Context(), h.Node, ".env", o)
		must(t, err)
		f.await(tree{"a": "1"}, h)

		// The erasure is over, even if another one gives its push a new ID.
		must(t, os.WriteFile(filepath.Join(h.dir, ".env"), []byte("secret"), 0o644))
		nodetest.Settle(time.Minute)
		f.push(h.Machine, tree{"b": "1"})
		_, err = store.Erase(t.Context(), h.Node, "a", o)
		must(t, err)
		nodetest.Settle(time.Minute)
		f.await(tree{"b": "1", ".env": "secret"}, h)
	})
}

func TestRepeatedErasureFindsALateUpload(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1})}
		m, store := f.agents[0], f.store(f.agents[0])
		nodetest.Settle(10 * time.Second)
		f.push(m, tree{"a": "1", ".env": "secret"})
		key, unrelated := site.chunkKey(plan.Sum([]byte("secret"))), site.chunkKey(plan.Sum([]byte("upload")))
		must(t, store.put(t.Context(), unrelated, []byte("upload"), nil))
		var uploaded client.Moment
		calls := 0
		eraser := faultyEraser{Eraser: withoutHistory{m.Node}, beforeErase: func() error {
			switch calls++; calls {
			case 2: // the first sweep has deleted the chunk
				must(t, store.put(t.Context(), key, []byte("secret"), nil))
				nodetest.Settle(time.Second)
				uploaded.At = time.Now()
				nodetest.Settle(time.Second)
			case 3:
				return client.ErrTimeout
			}
			return nil
		}}
		o := PublishOptions{Wait: time.Minute, Progress: func(string) {}}
		_, err := store.Erase(t.Context(), eraser, ".env", o)
		wantError(t, err, "only partly erased")
		nodetest.Settle(11 * time.Minute) // beyond the grace period of chunks
		_, err = store.Prune(t.Context(), 1)
		must(t, err)
		must(t, store.put(t.Context(), unrelated, []byte("upload"), nil))
		erased, err := store.Erase(t.Context(), eraser, ".env", o)
		must(t, err)
		if len(erased.Keys) != 1 || erased.Keys[0] != key {
			t.Errorf("the repetition has erased %q, want only %s", erased.Keys, key)
		}
		nodetest.Settle(20 * time.Second)
		_, err = store.get(t.Context(), key)
		if past, _ := m.Node.GetAt(t.Context(), site.Keyspace, key, uploaded); past.Entry != nil || err == nil {
			t.Errorf("reading the chunk returns %v, and its past is %+v", err, past.Entry)
		}
	})
}

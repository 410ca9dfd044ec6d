//go:build linux || darwin

package files

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// rollBack pushes the files of an earlier push again.
func (f *fleet) rollBack(m *nodetest.Machine, id string) {
	f.t.Helper()
	content, _, err := f.store(m).Load(f.t.Context(), id)
	must(f.t, err)
	f.publish(m, content)
}

func (f *fleet) pushExcluding(m *nodetest.Machine, files tree, excludes ...string) {
	f.t.Helper()
	content, err := ReadDir(writeTree(f.t, files), excludes...)
	must(f.t, err)
	f.publish(m, content)
}

func (f *fleet) publish(m *nodetest.Machine, content *Content) {
	f.t.Helper()
	store := f.store(m)
	draft, err := store.Prepare(f.t.Context(), content, DraftOptions{})
	must(f.t, err)
	_, err = store.Publish(f.t.Context(), draft, PublishOptions{Wait: time.Minute, Progress: func(string) {}})
	must(f.t, err)
}

func (f *fleet) erase(m *nodetest.Machine, path string) {
	f.t.Helper()
	erased, err := f.store(m).Erase(f.t.Context(), m.Node, path, PublishOptions{Wait: time.Minute, Progress: func(string) {}})
	must(f.t, errors.Join(err, erased.Unsearched))
}

// writeOwn waits until the hosts are running, and gives each of them a file of its own.
func (f *fleet) writeOwn(name string) {
	nodetest.Settle(10 * time.Second)
	for _, h := range f.hosts {
		must(f.t, os.WriteFile(filepath.Join(h.dir, name), []byte("own"), 0o644))
	}
}

// A rollback to files from before an adoption restores the original, even if the host has never held exactly those files.
func TestRollbackRestoresOriginal(t *testing.T) {
	for _, name := range []string{"late host", "erasure"} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
				f.addHosts(f.agents...)
				m, h := f.agents[0], f.hosts[1]
				defer func() { f.hosts[0].kill(); h.kill() }()
				f.writeOwn("main")
				want := tree{"a": "1", "main": "own", ".env": "secret"}
				if name == "late host" {
					h.kill()
					nodetest.Settle(time.Minute)
				}
				f.push(m, tree{"a": "1", ".env": "secret"})
				f.push(m, tree{"a": "1", ".env": "secret", "main": "pushed"})
				if name == "late host" {
					h.start()
					f.await(tree{"a": "1", ".env": "secret", "main": "pushed"}, h)
				} else {
					f.erase(m, ".env")
					delete(want, ".env")
				}
				f.rollBack(m, "")
				f.await(want, h)

				f.push(m, tree{"a": "2", "main": "pushed"})
				f.await(tree{"a": "2", "main": "pushed"}, h)
				f.push(m, tree{"a": "3"}) // not a rollback
				f.await(tree{"a": "3"}, h)
			})
		})
	}
}

// A host that has missed a push ends up with the same files after a rollback to it as a host that has not.
func TestRollbackToMissedPush(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
		f.addHosts(f.agents...)
		m, absent := f.agents[0], f.hosts[1]
		defer func() { f.hosts[0].kill(); absent.kill() }()
		f.writeOwn("main")
		first := f.push(m, tree{"a": "1"})
		f.push(m, tree{"a": "2", "main": "pushed"})
		f.push(m, tree{"a": "3"})
		f.rollBack(m, first.Push.ID)
		f.await(tree{"a": "1", "main": "own"}, f.hosts...)
		absent.kill()
		nodetest.Settle(time.Minute)
		f.push(m, tree{"a": "4"})
		f.push(m, tree{"a": "5"})
		absent.start()
		f.await(tree{"a": "5", "main": "own"}, f.hosts...)
		f.rollBack(m, "")
		f.await(tree{"a": "4", "main": "own"}, f.hosts...)
	})
}

func TestMissedRollbackRestoresOriginal(t *testing.T) {
	for _, excludes := range [][]string{nil, {"main"}} {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
			f.addHosts(f.agents...)
			m, absent := f.agents[0], f.hosts[1]
			defer func() { f.hosts[0].kill(); absent.kill() }()
			f.writeOwn("main")
			f.push(m, tree{"a": "1"})
			f.push(m, tree{"a": "2", "main": "pushed"})
			absent.kill()
			nodetest.Settle(time.Minute)
			f.rollBack(m, "")
			f.pushExcluding(m, tree{"a": "3"}, excludes...)
			absent.start()
			f.await(tree{"a": "3", "main": "own"}, f.hosts...)
		})
	}
}

// A file that a push has removed on purpose stays removed, whichever pushes a host has missed.
func TestRemovalSurvivesMissedPushes(t *testing.T) {
	for name, run := range map[string]func(f *fleet, m *nodetest.Machine, absent *host){
		"adopted again": func(f *fleet, m *nodetest.Machine, absent *host) {
			f.rollBack(m, "")
			f.push(m, tree{"a": "3", "main": "again"})
			f.push(m, tree{"a": "last"})
			absent.start()
		},
		"rollback to the removal": func(f *fleet, m *nodetest.Machine, absent *host) {
			removal := f.push(m, tree{"a": "last"})
			f.rollBack(m, "")
			absent.start()
			nodetest.Settle(time.Minute)
			f.rollBack(m, removal.Push.ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
				f.addHosts(f.agents...)
				m, absent := f.agents[0], f.hosts[1]
				defer func() { f.hosts[0].kill(); absent.kill() }()
				f.writeOwn("main")
				f.push(m, tree{"a": "1"})
				f.push(m, tree{"a": "2", "main": "pushed"})
				absent.kill()
				nodetest.Settle(time.Minute)
				run(f, m, absent)
				f.await(tree{"a": "last"}, f.hosts...)
			})
		})
	}
}

func TestRollbackHandsExcludedFileBackToLateHost(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
		f.addHosts(f.agents...)
		m, late := f.agents[0], f.hosts[1]
		defer func() { f.hosts[0].kill(); late.kill() }()
		f.writeOwn("local")
		late.kill()
		nodetest.Settle(time.Minute)
		f.push(m, tree{"a": "1", "local": "pushed"})
		f.pushExcluding(m, tree{"a": "2"}, "local")
		late.start()
		f.await(tree{"a": "2", "local": "own"}, late)
		f.rollBack(m, "")
		f.await(tree{"a": "1", "local": "pushed"}, late)
		f.rollBack(m, "")
		f.await(tree{"a": "2", "local": "own"}, late)
	})
}

// The node has lost the newest push, as after the restore of a backup.
func TestEraseDoesNotRevertUnknownPush(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 1}), copies: true}
		f.addHosts(f.agents...)
		m := f.agents[0]
		defer f.hosts[0].kill()
		nodetest.Settle(10 * time.Second)
		f.push(m, tree{"a": "1", ".env": "secret"})
		lost := f.push(m, tree{"a": "2", ".env": "secret"})
		must(t, f.store(m).delete(t.Context(), site.pushKey(lost.Push.ID)))
		_, err := f.store(m).Erase(t.Context(), m.Node, ".env", PublishOptions{Wait: time.Minute, Progress: func(string) {}})
		wantError(t, err, "push the directory again")
		f.push(m, tree{"a": "2", ".env": "secret"})
		f.erase(m, ".env")
		f.await(tree{"a": "2"}, f.hosts...)
	})
}

func TestRollbackOmitsPathThatWasErasedElsewhere(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
		f.addHosts(f.agents...)
		defer func() { f.hosts[0].kill(); f.hosts[1].kill() }()
		f.writeOwn("main")
		f.push(f.agents[0], tree{"a": "1", ".env": "secret"})
		c.Net.Isolate("a1")
		nodetest.Settle(time.Minute)
		missed := f.push(f.agents[1], tree{"a": "2", ".env": "new secret"})
		nodetest.Settle(time.Second)
		f.erase(f.agents[0], ".env")
		c.Net.Heal()
		f.await(tree{"a": "1", "main": "own"}, f.hosts...)
		nodetest.AwaitConverged(t, site.Keyspace, f.agents...)
		f.push(f.agents[0], tree{"a": "3", "main": "pushed"})
		f.rollBack(f.agents[0], missed.Push.ID)
		f.await(tree{"a": "2", "main": "own"}, f.hosts...)

		f.erase(f.agents[0], ".env") // as the first erasure advises; both histories have a gap
		_, err := f.store(f.agents[0]).get(t.Context(), site.chunkKey(plan.Sum([]byte("new secret"))))
		if !errors.Is(err, client.ErrNotFound) {
			t.Errorf("reading the secret: got %v, want ErrNotFound", err)
		}
	})
}

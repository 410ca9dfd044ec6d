//go:build linux || darwin

package files

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// runAbsence calls test with two hosts that use --copy, and have the file "main" of their own.
func runAbsence(t *testing.T, test func(f *fleet, m *nodetest.Machine, absent *host)) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		f := &fleet{t: t, Cluster: c, agents: c.Form(nodetest.Shape{Agents: 2}), copies: true}
		f.addHosts(f.agents...)
		defer func() { f.hosts[0].kill(); f.hosts[1].kill() }()
		f.writeOwn("main")
		test(f, f.agents[0], f.hosts[1])
	})
}

func (h *host) goAway() {
	h.kill()
	nodetest.Settle(time.Minute)
}

// prune deletes all pushes but the current one, and those that a host runs.
func (f *fleet) prune(m *nodetest.Machine) {
	f.t.Helper()
	_, err := f.store(m).Prune(f.t.Context(), 1)
	must(f.t, err)
	nodetest.Settle(time.Second)
}

// In the model, a push changes only its own paths and those of the push before it, and a rollback brings back a whole
// directory. A host must follow that, whichever pushes it has missed, and even if they are pruned. It
// only keeps a file of its own if it has missed both the adoption and the removal.
func TestDirectoryDoesNotDependOnMissedPushes(t *testing.T) {
	const steps = 7
	names := []string{"main", "extra"}
	for seed := range uint64(16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
				f.writeOwn("extra")
				random := rand.New(rand.NewPCG(seed, 0))
				leavesAt := random.IntN(steps - 2)
				want := tree{"main": "own", "extra": "own"}
				var ids []string
				var directories []tree
				var left tree     // the directory of the host that is away
				var rollbacks int // since it has left
				for step := range steps {
					if step == leavesAt {
						absent.goAway()
						left, rollbacks = maps.Clone(want), 0
					}
					if step > 1 && random.IntN(2) == 0 {
						back := random.IntN(len(ids))
						f.rollBack(m, ids[back])
						want, rollbacks = maps.Clone(directories[back]), rollbacks+1
					} else {
						files := tree{"version": fmt.Sprint("pushed ", step)}
						name := names[random.IntN(len(names))]
						if step > 0 {
							files[name] = "pushed"
						}
						maps.DeleteFunc(want, func(_, contents string) bool { return contents != "own" })
						maps.Copy(want, files)
						ids, directories = append(ids, f.push(m, files).Push.ID), append(directories, maps.Clone(want))
					}
					f.await(want, f.hosts[0])
				}
				pruned := seed%4 != 0
				if pruned {
					f.prune(m)
				}
				absent.start()
				nodetest.Settle(time.Minute)
				got := readTree(absent.dir)
				for name, contents := range got {
					missedAdoption := left[name] == "own" || pruned && rollbacks > 0
					if _, wanted := want[name]; !wanted && contents == "own" && missedAdoption {
						delete(got, name)
					}
				}
				if !maps.Equal(got, want) {
					f.t.Errorf("the host that was away from step %d has %q, want %q", leavesAt, got, want)
				}
			})
		})
	}
}

func TestPrunedRollbackRestoresOriginalOnce(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
		f.push(m, tree{"a": "1"})
		f.push(m, tree{"a": "2", "main": "pushed"})
		absent.goAway()
		f.rollBack(m, "")
		f.push(m, tree{"a": "3"})
		f.prune(m)
		absent.start()
		f.await(tree{"a": "3", "main": "own"}, f.hosts...)

		for _, h := range f.hosts {
			must(f.t, os.Remove(filepath.Join(h.dir, "main")))
		}
		f.push(m, tree{"a": "4"})
		f.await(tree{"a": "4"}, f.hosts...)
	})
}

func TestRollbackOutlastsPushOfLastRelease(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
		f.push(m, tree{"a": "1"})
		f.push(m, tree{"a": "2", "main": "pushed"})
		absent.goAway()
		f.rollBack(m, "")
		old := f.push(m, tree{"a": "3"}).Push
		old.Undone, old.Revision = nil, old.Revision+1
		must(f.t, f.store(m).putPush(f.t.Context(), old))
		nodetest.Settle(time.Second)
		absent.start()
		f.await(tree{"a": "3", "main": "own"}, f.hosts...)
	})
}

// Each case ends with a rollback that one host misses.
func TestMissedRollbacks(t *testing.T) {
	for name, test := range map[string]struct {
		before func(f *fleet, m *nodetest.Machine) (target Result)
		want   tree
	}{
		"the host has recreated a removed file": {func(f *fleet, m *nodetest.Machine) Result {
			f.push(m, tree{"a": "1", "x": "pushed"})
			target := f.push(m, tree{"a": "2"})
			f.writeOwn("x")
			f.push(m, tree{"a": "3", "x": "pushed"})
			return target
		}, tree{"main": "own", "x": "own"}},
		"the adoption of a removed file is pruned": {func(f *fleet, m *nodetest.Machine) Result {
			f.push(m, tree{"a": "1", "main": "pushed"})
			target := f.push(m, tree{"a": "2"})
			f.push(m, tree{"a": "3", "main": "pushed"})
			_, err := f.store(m).Prune(f.t.Context(), 2)
			must(f.t, err)
			return target
		}, tree{}},
		"an excluded file was pushed again": {func(f *fleet, m *nodetest.Machine) Result {
			target := f.push(m, tree{"a": "1"})
			f.push(m, tree{"a": "2", "main": "pushed"})
			f.pushExcluding(m, tree{"a": "3"}, "main")
			f.push(m, tree{"a": "4", "main": "again"})
			return target
		}, tree{"main": "own"}},
		"the file is excluded": {func(f *fleet, m *nodetest.Machine) Result {
			target := f.push(m, tree{"a": "1"})
			f.push(m, tree{"a": "2", "main": "pushed"})
			f.pushExcluding(m, tree{"a": "3"}, "main")
			return target
		}, tree{"main": "pushed"}},
		"a directory has become a file": {func(f *fleet, m *nodetest.Machine) Result {
			for _, h := range f.hosts {
				must(f.t, os.Mkdir(filepath.Join(h.dir, "d"), 0o755))
			}
			f.writeOwn("d/x")
			target := f.push(m, tree{"a": "1"})
			f.push(m, tree{"a": "2", "d/x": "pushed"})
			f.push(m, tree{"a": "3", "d": "pushed"})
			return target
		}, tree{"main": "own", "d/x": "own"}},
	} {
		t.Run(name, func(t *testing.T) {
			runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
				target := test.before(f, m)
				absent.goAway()
				f.rollBack(m, target.Push.ID)
				f.push(m, tree{"a": "last"})
				f.prune(m)
				absent.start()
				test.want["a"] = "last"
				f.await(test.want, f.hosts...)
			})
		})
	}
}

func TestRollbackOutlastsConcurrentPush(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
		f.push(m, tree{"a": "1"})
		f.push(m, tree{"a": "2", "main": "pushed"})
		absent.goAway()
		content, err := ReadDir(writeTree(f.t, tree{"a": "3"}))
		must(f.t, err)
		draft, err := f.store(m).Prepare(f.t.Context(), content, DraftOptions{})
		must(f.t, err)
		f.rollBack(m, "")
		nodetest.Settle(time.Second)
		_, err = f.store(m).Publish(f.t.Context(), draft, PublishOptions{Wait: time.Minute, Progress: func(string) {}})
		must(f.t, err)
		absent.start()
		f.await(tree{"a": "3", "main": "own"}, f.hosts...)
	})
}

// The returning host undoes the edit at its start, before it learns of the exclusion.
func TestEditSurvivesMissedExclusion(t *testing.T) {
	for _, name := range []string{"excluded", "erased", "erased, and then another push"} {
		t.Run(name, func(t *testing.T) {
			runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
				f.push(m, tree{"a": "1", ".env": "secret", "main": "secret", "early": "pushed"})
				f.writeOwn("early") // sync undoes this edit with good reason
				nodetest.Settle(time.Minute)
				absent.goAway()
				f.pushExcluding(m, tree{"a": "1"}, ".env", "main", "early")
				f.writeOwn(".env")
				want := tree{"a": "1", ".env": "own", "main": "secret", "early": "pushed"}
				if name != "excluded" {
					f.erase(m, ".env")
					f.erase(m, "main")
					want["main"] = "own"
				}
				if name != "erased" {
					f.push(m, tree{"a": "2"})
					f.prune(m)
					want["a"] = "2"
				}
				absent.start()
				f.await(want, f.hosts...)
				nodetest.Settle(2 * time.Minute)
				f.await(want, f.hosts...)
			})
		})
	}
}

func TestErasureNamesHostsThatKeepAnOriginal(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, clone *host) {
		must(f.t, os.WriteFile(filepath.Join(clone.dir, ".env"), []byte("secret"), 0o644))
		f.push(m, tree{"a": "1", ".env": "secret"})
		f.push(m, tree{"a": "2"})
		must(f.t, os.WriteFile(filepath.Join(clone.dir, "a"), []byte("edited"), 0o644)) // causes another warning
		var warnings []string
		_, err := f.store(m).Erase(f.t.Context(), m.Node, ".env", PublishOptions{Wait: time.Minute, Progress: func(line string) {
			if strings.HasPrefix(line, "warning") {
				warnings = append(warnings, line)
			}
		}})
		must(f.t, err)
		if len(warnings) != 1 || !strings.HasPrefix(warnings[0], "warning from a2: the erasure spares the .env") {
			f.t.Errorf("got the warnings %q, want one from a2", warnings)
		}
	})
}

// failExclusion makes a host that has edited "main" while it was away fail the push that excludes that file.
func (f *fleet) failExclusion(m *nodetest.Machine, absent *host) {
	f.push(m, tree{"a": "1", "main": "pushed"})
	absent.goAway()
	f.pushExcluding(m, tree{"a": "2"}, "main")
	must(f.t, os.WriteFile(filepath.Join(absent.dir, "main"), []byte("edited"), 0o644))
	absent.failReload.Store(true)
	absent.start()
	f.await(tree{"a": "1", "main": "pushed"}, absent)
}

func TestFailedExclusionKeepsOriginalAndEdit(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
		f.failExclusion(m, absent)
		f.pushExcluding(m, tree{"a": "3"}, "main")
		f.await(tree{"a": "3", "main": "edited"}, absent)
		saved, _ := filepath.Glob(filepath.Join(absent.stateDir, "*", "originals", "*"))
		if len(saved) != 1 || readTree(saved[0])["main"] != "own" {
			f.t.Errorf("the originals in %q lack the host's file", saved)
		}
	})
}

func TestErasureAfterFailedExclusionKeepsEdit(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
		f.failExclusion(m, absent)
		nodetest.Settle(10 * time.Second)
		f.erase(m, "main")
		f.await(tree{"a": "2", "main": "edited"}, absent)
	})
}

func TestFailedRollbackCanBeRepeated(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, failing *host) {
		f.push(m, tree{"a": "1", "x": "pushed"})
		f.pushExcluding(m, tree{"a": "2"}, "x")
		f.writeOwn("x")
		f.push(m, tree{"a": "3", "x": "pushed"})
		content, exclusion, err := f.store(m).Load(f.t.Context(), "")
		must(f.t, err)
		draft, err := f.store(m).Prepare(f.t.Context(), content, DraftOptions{})
		must(f.t, err)
		failing.failReload.Store(true)
		_, err = f.store(m).Publish(f.t.Context(), draft, PublishOptions{Wait: time.Minute, Progress: func(string) {}})
		wantError(f.t, err, "cannot bind")
		f.push(m, tree{"a": "4", "x": "pushed"})
		f.rollBack(m, exclusion.ID)
		f.await(tree{"a": "2", "main": "own", "x": "own"}, f.hosts...)
	})
}

func TestUndoneEditDoesNotReturnAfterRejectedPush(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, _ *host) {
		f.push(m, tree{"a": "1", "main": "pushed"})
		wantError(f.t, f.startPush(m, tree{"main": "pushed", "verdict": "fail check"}, "", pushOptions{}).wait(), "syntax error")
		f.writeOwn("main")
		nodetest.Settle(time.Minute)
		f.pushExcluding(m, tree{"a": "2"}, "main")
		f.await(tree{"a": "2", "main": "pushed"}, f.hosts...)
	})
}

func TestRollbackLeavesExcludedPathAlone(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, _ *host) {
		first := f.push(m, tree{"a": "1"})
		f.push(m, tree{"a": "2", "main": "pushed"})
		f.push(m, tree{"a": "3"})
		f.pushExcluding(m, tree{"a": "4"}, "main")
		f.rollBack(m, first.Push.ID)
		f.await(tree{"a": "1"}, f.hosts...)
	})
}

func TestPushOfInterruptedErasureIsNotPruned(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, _ *host) {
		f.push(m, tree{"a": "1", ".env": "secret"})
		f.erase(m, ".env")
		must(f.t, f.store(m).delete(f.t.Context(), site.erasureKey(".env")))
		f.push(m, tree{"a": "2"})
		f.push(m, tree{"a": "3"})
		f.prune(m)
		snap, err := f.store(m).Snapshot(f.t.Context())
		must(f.t, err)
		if len(snap.Erasures) != 1 {
			f.t.Errorf("got the erasures %v, want one", snap.Erasures)
		}
	})
}

func TestErasureOutlastsItsPush(t *testing.T) {
	runAbsence(t, func(f *fleet, m *nodetest.Machine, absent *host) {
		f.push(m, tree{"a": "1", ".env": "secret", "main": "secret"})
		must(f.t, os.WriteFile(filepath.Join(absent.dir, ".env"), []byte("secret, edited"), 0o644))
		absent.goAway()
		f.erase(m, ".env")
		f.erase(m, "main")
		f.push(m, tree{"a": "2"})
		f.push(m, tree{"a": "3"})
		f.prune(m)
		snap, err := f.store(m).Snapshot(f.t.Context())
		must(f.t, err)
		if len(snap.Pushes) != 1 {
			f.t.Fatalf("got the pushes %+v, want only the last", snap.Pushes)
		}
		absent.start()
		f.await(tree{"a": "3", "main": "own"}, f.hosts...)
		nodetest.Settle(10 * time.Second)
		if state := fmt.Sprint(readTree(absent.stateDir)); strings.Contains(state, "secret") {
			f.t.Errorf("the host still has the secret: %s", state)
		}
	})
}

//go:build linux || darwin

package files

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	v1 = tree{"a": "1", "only-1": "", "sub/b": "same"}
	v2 = tree{"a": "2", "only-2": "", "sub/b": "same"}
)

func TestWarningsAboutSource(t *testing.T) {
	dir := writeTree(t, tree{"a": "1", "sub/.env": "secret"})
	warnings := func(excludes ...string) string {
		content, err := ReadDir(dir, excludes...)
		must(t, err)
		return strings.Join(content.warnings, "\n")
	}
	must(t, os.Chmod(dir, 0o755))
	if got := warnings("sub/.env", "*.bak", ".git/") + warnings("sub", "/sub/.env"); got != "" {
		t.Errorf("got %q, want no warning", got)
	}
	for _, pattern := range []string{filepath.Join(dir, "sub/.env"), "*.key .env", "*.{bak"} {
		if got := warnings(pattern); !strings.Contains(got, "matches nothing") {
			t.Errorf("--exclude %q: got %q", pattern, got)
		}
	}
	must(t, errors.Join(os.Chmod(dir, 0o700), os.Chmod(filepath.Join(dir, "sub"), 0o700), os.Chmod(filepath.Join(dir, "a"), 0o644)))
	if got := warnings(); !strings.HasSuffix(got, "on them: a") {
		t.Errorf("private directory: got %q", got)
	}
}

func TestSourceMustBeDirectory(t *testing.T) {
	_, err := ReadDir(filepath.Join(writeTree(t, tree{"a": "1"}), "a"))
	wantError(t, err, "a push takes a directory")
}

func TestReadDir(t *testing.T) {
	dir := writeTree(t, tree{".git/config": "secret", "sub/.git": "gitdir", "sub/file": "x", ".meshkv/lock": ""})
	must(t, os.Chmod(filepath.Join(dir, "sub/file"), 0o700))
	must(t, os.Symlink("sub/file", filepath.Join(dir, "link")))
	c, err := ReadDir(dir)
	must(t, err)
	if f := c.index.Files; len(f) != 2 || f[0].Path != "link" || f[0].Link != "sub/file" || !slices.Equal(f[0].Chunks, f[1].Chunks) || f[1].Mode != 0o700 || !f[1].Executable {
		t.Errorf("got %+v", f)
	}
	bad := filepath.Join(dir, "bad")
	for _, c := range []struct {
		create func() error
		want   string
	}{
		{func() error { return os.Symlink(".git/config", bad) }, "not part of the push"},
		{func() error { return syscall.Mkfifo(bad, 0o600) }, "neither a regular file"},
		{func() error { return os.WriteFile(bad, make([]byte, plan.MaxFileBytes+1), 0o600) }, "larger than 16 MiB"},
	} {
		must(t, c.create())
		_, err := ReadDir(dir)
		wantError(t, err, c.want)
		must(t, os.Remove(bad))
	}
	_, err = ReadDir(t.TempDir())
	wantError(t, err, "no files")
}

func TestPushSendsOnlyTheChange(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		large := make([]byte, 3<<20)
		rand.NewChaCha8([32]byte{}).Read(large)
		files := tree{"large": string(large), "empty": "", "small": "1"}
		f.push(f.agents[0], files)
		f.await(files, f.hosts...)
		files["small"] = "2"
		if r := f.push(f.agents[1], files); r.SentChunks != 2 || len(r.Applied) != 2 {
			t.Errorf("got %+v, want the file and the index at two hosts", r)
		}
		f.await(files, f.hosts...)
	})
}

func TestFailedPushLeavesThePreviousFiles(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		f.push(f.agents[0], v1)
		wantError(t, f.startPush(f.agents[0], tree{"verdict": "fail check"}, "", pushOptions{}).wait(), "failed on a1: the check failed: syntax error")
		wantError(t, f.startPush(f.agents[0], tree{"verdict": "fail reload"}, "", pushOptions{}).wait(), "failed on a1: the reload failed: cannot bind")
		f.addHosts(f.agents[1])
		nodetest.Settle(time.Minute)
		f.await(v1, f.hosts...) // the new host takes the last push that works
		snap, err := f.store(f.agents[0]).Snapshot(t.Context())
		must(t, err)
		for _, h := range snap.Hosts {
			if state, why := h.Describe(snap.Pushes, time.Now()); state != plan.Failed || !strings.Contains(why, "cannot bind") {
				t.Errorf("%s is %s: %s", h.Name, state, why)
			}
		}
		if n := len(f.hosts[0].loaded); n != 2 {
			t.Errorf("the service was reloaded %d times, want once for the first push and once for the revert", n)
		}
	})
}

func TestBrokenServiceStopsAtTheFirstHost(t *testing.T) {
	runFleet(t, tier.Short(8, 20), func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.registerServices()
		health := pushOptions{Service: "web", HealthyFor: 3 * time.Second}
		must(t, f.startPush(f.agents[5], v1, "1,25%,100%", health).wait())
		f.await(v1, f.hosts...)

		broken := tree{"verdict": "break service"}
		wantError(t, f.startPush(f.agents[5], broken, "1,25%,100%", health).wait(), "withdrawn at stage 1", "a1", "502 Bad Gateway")
		f.await(v1, f.hosts...)

		// Without a pusher, the host reverts long before the lease ends.
		nodetest.Settle(2 * time.Second)
		job := f.startPush(f.agents[5], broken, "1,25%,100%", health)
		f.await(broken, f.hosts[0])
		job.kill()
		nodetest.Settle(plan.HealthGrace + 3*time.Second)
		if got := f.hosts[0].serving(); !maps.Equal(got, v1) {
			t.Errorf("the first host serves %v", got)
		}
		if got := f.everLoaded(broken); !slices.Equal(got, []string{"a1"}) {
			t.Errorf("the broken push reached %v", got)
		}
	})
}

func TestStagedPushNeverWidensWithoutItsPusher(t *testing.T) {
	for name, fault := range map[string]func(*fleet, *pushJob){
		"killed":              func(_ *fleet, j *pushJob) { j.kill() },
		"interrupted":         func(_ *fleet, j *pushJob) { j.cancel() },
		"cut off":             func(f *fleet, _ *pushJob) { f.Net.Isolate("a4") },
		"its host is cut off": func(f *fleet, _ *pushJob) { f.Net.Isolate("a1") },
	} {
		t.Run(name, func(t *testing.T) {
			runFleet(t, 4, func(t *testing.T, f *fleet) {
				f.addHosts(f.agents[:3]...)
				f.registerServices()
				f.push(f.agents[3], v1)
				job := f.startPush(f.agents[3], v2, "1,100%", pushOptions{Service: "web", HealthyFor: 5 * time.Second})
				f.await(v2, f.hosts[0])
				fault(f, job)
				if err := job.wait(); strings.Contains(name, "cut off") {
					wantError(t, err, "a1 (unreachable)")
				}
				f.await(v1, f.hosts...)
				f.Net.Heal()
				nodetest.Settle(Lease)
				f.await(v1, f.hosts...)
				if got := f.everLoaded(v2); len(got) != 1 || job.err == nil {
					t.Errorf("the push reached %v, and returned %v", got, job.err)
				}
			})
		})
	}
}

func TestUnreachableHostTakesOnlyACompletePush(t *testing.T) {
	runFleet(t, 3, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.push(f.agents[2], v1)
		f.Net.Isolate("a1")
		nodetest.Settle(30 * time.Second)
		job := f.startPush(f.agents[2], v2, "1,100%", pushOptions{})
		if err := job.wait(); err != nil || !slices.Equal(job.Applied, []string{"a2", "a3"}) {
			t.Fatalf("got %v, %v", job.Applied, err)
		}
		wantError(t, f.startPush(f.agents[2], tree{"verdict": "fail reload"}, "1,100%", pushOptions{}).wait(), "failed on a2")
		wantError(t, f.startPush(f.agents[0], v1, "1,100%", pushOptions{}).wait(), "unreachable: a2, a3")
		f.Net.Heal()
		f.await(v2, f.hosts...)
		if n := len(f.hosts[0].loaded); n != 2 {
			t.Errorf("a1 has loaded %v", f.hosts[0].loaded)
		}
	})
}

// A push stops waiting for a host that becomes unreachable. A plain push succeeds without that
// host, but a stage fails, because the push may be what has brought the host down.
func TestPushDoesNotWaitForAHostThatHasJustDied(t *testing.T) {
	for name, stages := range map[string]string{"plain": "", "staged": "1,100%"} {
		t.Run(name, func(t *testing.T) {
			runFleet(t, 3, func(t *testing.T, f *fleet) {
				f.addHosts(f.agents...)
				f.push(f.agents[2], v1)
				f.hosts[0].Crash()
				began := time.Now()
				job := f.startPush(f.agents[2], v2, stages, pushOptions{Wait: 5 * time.Minute})
				err := job.wait()
				if took := time.Since(began); took > 30*time.Second {
					t.Errorf("the push took %v", took)
				}
				if stages == "" {
					if err != nil || !slices.Equal(job.Applied, []string{"a2", "a3"}) || !slices.Equal(job.Lost, []string{"a1"}) {
						t.Errorf("applied on %v, lost %v, error %v", job.Applied, job.Lost, err)
					}
					return
				}
				wantError(t, err, "withdrawn at stage 1", "a1 (unreachable)")
				if got := f.everLoaded(v2); len(got) > 0 || !errors.Is(err, client.ErrUnavailable) {
					t.Errorf("the push reached %v, and returned %v", got, err)
				}
			})
		})
	}
}

func TestSyncOutlivesItsNode(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		first := f.push(f.agents[1], v1)
		second := f.push(f.agents[1], v2)
		h.onStep = func() {
			if got := readTree(h.dir); !maps.Equal(got, v2) {
				t.Errorf("the directory changed to %v", got)
			}
		}
		unchanged := func() {
			nodetest.Settle(20 * time.Second)
			h.kill()
			h.start()
			nodetest.Settle(20 * time.Second)
			h.onStep()
		}
		h.Crash()
		unchanged()
		h.Start()
		nodetest.Settle(10 * time.Second)
		for _, r := range []Result{second, first} { // the node has only an older push, and then none
			must(t, f.store(h.Machine).delete(t.Context(), site.pushKey(r.Push.ID)))
			unchanged()
		}
		h.kill()
		h.onStep = func() {}
		h.start()
		nodetest.Settle(time.Second)
		f.push(f.agents[1], v1)
		f.await(v1, h)
	})
}

// TestSyncRecoversFromACrashAtEveryStep covers a push that works, and one whose reload fails.
func TestSyncRecoversFromACrashAtEveryStep(t *testing.T) {
	runLayouts(t, 1, func(t *testing.T, f *fleet) {
		// Each push decodes all retained ones.
		f.retention = tier.Short(plan.Retention{Pushes: 3, Grace: 5 * time.Second}, f.retention)
		f.addHosts(f.agents...)
		h := f.hosts[0]
		for _, verdict := range []string{"works", "fail reload"} {
			for step, crashed := int64(1), true; crashed; step++ {
				f.push(h.Machine, v1)
				next := tree{"a/b": fmt.Sprint(step), "verdict": verdict}
				h.crashIn.Store(step)
				job := f.startPush(h.Machine, next, "", pushOptions{})
				nodetest.Settle(500 * time.Millisecond)
				job.kill()
				if got := readTree(h.dir); !f.copies && !maps.Equal(got, v1) && !maps.Equal(got, next) {
					t.Fatalf("a crash at step %d left %v", step, got)
				}
				crashed = wait.Closed(h.exited)
				h.kill()
				h.start()
				nodetest.Settle(500 * time.Millisecond)
				if verdict != "works" {
					next = v1
				}
				f.await(next, h)
			}
		}
	})
}

func TestChunksThatAPartitionDeletedAreRestored(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.push(f.agents[0], v1)
		f.Net.Isolate("a2")
		nodetest.Settle(30 * time.Second)
		// a1 forgets a2, as it does after a day, and then deletes all of the first push.
		f.retention = plan.Retention{Pushes: 1, Grace: time.Second}
		must(t, f.store(f.agents[0]).delete(t.Context(), site.reportKey("a2")))
		for i := range 3 {
			f.push(f.agents[0], tree{"other": fmt.Sprint(i)})
			nodetest.Settle(2 * time.Second)
		}
		if _, err := f.store(f.agents[0]).getChunk(t.Context(), plan.Sum([]byte("same"))); err != errMissingChunk {
			t.Fatalf("the shared chunk was not collected: %v", err)
		}
		if r := f.push(f.agents[1], v2); r.SentChunks != 2 {
			t.Fatalf("the push sent %d chunks, so it did not reuse the shared one", r.SentChunks)
		}
		f.Net.Heal()
		f.await(v2, f.hosts...)
	})
}

func TestRefusedPushPublishesNothing(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		m := f.agents[0]
		f.push(m, v1)
		wantError(t, f.startPush(m, v2, "100%", pushOptions{Service: "web"}).wait(), "nothing was published", "web is not registered")
		f.pushToken = f.readToken
		for _, files := range []tree{v1, v2} { // v1 needs only its index
			for _, stages := range []string{"", "100%"} {
				wantError(t, f.startPush(m, files, stages, pushOptions{}).wait(), "nothing was published", "--write config/~meshkv/files/site/pushes/ --write")
			}
		}
		if snap, err := f.store(m).Snapshot(t.Context()); err != nil || len(snap.Pushes) != 1 {
			t.Errorf("got %+v, %v", snap.Pushes, err)
		}
	})
}

func TestLinksDoNotPublishWhatIsOutsideThePush(t *testing.T) {
	dir := writeTree(t, tree{".env": "secret", "sub/file": "x"})
	outside := filepath.Join(writeTree(t, tree{"a": "secret"}), "a")
	for name, target := range (tree{"absolute": filepath.Join(dir, "sub/file"), "dangling": "missing", "dir": "sub", "excluded": ".env", "outside": outside}) {
		must(t, os.Symlink(target, filepath.Join(dir, name)))
	}
	c, err := ReadDir(dir, ".env")
	must(t, err)
	if got := c.index.NeedsCopy(); len(got) != 4 || len(c.chunks) != 1 || c.index.Files[0].Link != "sub/file" || c.index.Format() != plan.LinkFormat {
		t.Errorf("got %+v", c.index)
	}
	d := &Draft{content: c, snap: Snapshot{Hosts: []plan.Host{{Name: "web-1"}}}}
	wantError(t, d.checkLayouts(), "dangling, dir, excluded, outside", "web-1")
}

func TestOldPushesCanBeFreed(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		large := func(seed byte) tree {
			data := make([]byte, minWarnedBytes)
			rand.NewChaCha8([32]byte{seed}).Read(data)
			return tree{"large": string(data)}
		}
		for i := range byte(3) {
			f.push(f.agents[0], large(i))
		}
		nodetest.Settle(5 * time.Second)
		c := f.agents[0].Client(&client.DialOptions{AccessToken: f.pushToken})
		store, err := Open(t.Context(), c, site, time.Minute)
		must(t, err)
		huge := &Draft{content: &Content{chunks: plan.Chunks{"": make([]byte, largeBytes)}}}
		if got := store.MemoryWarning(t.Context(), c, huge); !strings.Contains(got, "files prune") {
			t.Errorf("a client that may not read the limits got %q", got)
		}
		must(t, store.put(t.Context(), site.chunkKey(plan.Sum(nil)), nil, nil)) // a concurrent upload
		if freed, err := store.Prune(t.Context(), 1); err != nil || freed.Pushes != 2 || freed.Bytes < 2*minWarnedBytes {
			t.Errorf("got %+v, %v", freed, err)
		}
		_, err = store.getChunk(t.Context(), plan.Sum(nil))
		must(t, err)
		f.addHosts(f.agents[0])
		f.await(large(2), f.hosts...)
	})
}

func TestPushWarnsOfASmallReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Agents: 2})
		c := m[0].Client(nil)
		store, err := Open(t.Context(), c, site, time.Minute)
		must(t, err)
		must(t, store.put(t.Context(), "key", nil, nil))
		nodetest.Settle(5 * time.Second)
		draft := &Draft{content: &Content{chunks: plan.Chunks{"": make([]byte, minWarnedBytes)}}}
		for _, limit := range []int64{1 << 50, 1 << 20} {
			m[1].Node.SetMaxMemory(limit)
			if got := store.MemoryWarning(t.Context(), c, draft); strings.Contains(got, "a2 (") != (limit == 1<<20) {
				t.Errorf("with the limit %d: got %q", limit, got)
			}
		}
	})
}

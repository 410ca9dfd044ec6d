//go:build linux || darwin

package livedir

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// crashes runs f, and reports whether it has reached the given step and died there.
func (b *bed) crashes(step int, f func() error) (crashed bool) {
	b.onStep = func() {
		if step--; step == 0 {
			crashed = true
			runtime.Goexit()
		}
	}
	var process sync.WaitGroup
	process.Go(func() {
		if err := f(); err != nil {
			b.t.Error(err)
		}
	})
	process.Wait()
	b.onStep = func() {}
	return crashed
}

// randomPush returns files that change their kinds, modes and directories from one call to the next.
func randomPush(r *rand.Rand, id string) picture {
	p := picture{"always": "644 " + id}
	for _, choices := range [][]picture{
		{{"a": "644 " + id}, {"a/b": "644 " + id}, {"a/b/c": "600 secret" + id}, {"a": "-> always"}},
		{{"key": "600 secret" + id}, {"key": "400 secret"}},
		{{"ssl/": "700", "ssl/key": "644 secret" + id}, {"ssl/cert": "644 " + id}},
		{{"shared/adopted": "644 original"}, {"shared/adopted": "-> ../always"}, {"shared/new": "664 " + id}},
	} {
		if i := r.IntN(len(choices) + 1); i < len(choices) {
			maps.Copy(p, choices[i])
		}
	}
	return p
}

// TestCopiesSurviveACrashAtEveryStep crashes an adoption or a later push, and then its recovery. Each
// file must be whole, no secret exposed, and the next start must arrive at exactly one push.
func TestCopiesSurviveACrashAtEveryStep(t *testing.T) {
	host := picture{"always": "644 original", "key": "600 secret", "shared/adopted": "644 original", "shared/local": "644 original", "ssl/local": "644 original"}
	first := tier.Seed(t)
	for i := range uint64(tier.Size(4, 100)) {
		t.Run(fmt.Sprint(first+i), func(t *testing.T) {
			r := rand.New(rand.NewPCG(first+i, 0))
			old, next := randomPush(r, "old"), randomPush(r, "next")
			if i%2 == 0 {
				old = nil
			}
			kept := maps.Clone(host)
			maps.DeleteFunc(kept, func(name, _ string) bool { return old[name] != "" })
			before, after := merge(kept, old), merge(kept, next)
			for step, crashed := 1, true; crashed && !t.Failed(); step++ {
				b := newBed(t, host)
				must(t, b.start(true))
				if old != nil {
					must(t, b.apply("old", old))
				}
				crashed = b.crashes(step, func() error { return b.apply("next", next) })
				b.wantMix(before, after)
				b.crashes(1+r.IntN(25), func() error { return b.start(true) })
				b.wantMix(before, after)
				must(t, b.start(true))
				if b.state.Live.ID != "next" {
					b.want(before)
					must(t, b.apply("next", next))
				}
				b.want(after)
				must(t, b.Switch(""))
				b.want(host)
				if edits := snapshot(filepath.Join(b.location, editedPath), false); len(edits) > 0 {
					t.Errorf("step %d: sync took its own files for edits: %v", step, edits)
				}
				b.stop()
			}
		})
	}
}

func (b *bed) wantMix(before, after picture) {
	b.t.Helper()
	b.checkSecrets()
	got := snapshot(b.dir, false)
	for name := range merge(before, after, got) {
		if got[name] != before[name] && got[name] != after[name] && !strings.HasPrefix(path.Base(name), plan.StateDir+"-") {
			b.t.Errorf("%s is %q, want %q or %q", name, got[name], before[name], after[name])
		}
	}
}

// TestChangeOverSurvivesACrashAtEveryStep restarts in either layout. Readers must never notice.
func TestChangeOverSurvivesACrashAtEveryStep(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	host := picture{"shared/local": "644 original"}
	pushed := picture{"own/a": "644 1", "shared/link": "-> ../own/a"}
	for _, c := range []struct{ from, then bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		for step, crashed := 1, true; crashed; step++ {
			b := newBed(t, host)
			must(t, errors.Join(b.start(c.from), b.apply("a", pushed)))
			want, _ := visible(b.dir)
			crashed = b.crashes(step, func() error { return b.start(!c.from) })
			during, _ := visible(b.dir)
			maps.DeleteFunc(during, func(name, _ string) bool { return strings.Contains(name, plan.StateDir) })
			must(t, b.start(c.then))
			after, _ := visible(b.dir)
			if !maps.Equal(during, want) || !maps.Equal(after, want) || b.state.Live.ID != "a" || b.Adopted() {
				t.Fatalf("%+v, step %d: got %v, then %v and %+v", c, step, during, after, b.state)
			}
			if c.then {
				b.want(host, pushed)
			} else if got := snapshot(b.dir, false)["own/a"]; got != "-> "+linkTarget("own/a") {
				t.Fatalf("%+v, step %d: got %q", c, step, got)
			}
			must(t, b.Switch(""))
			if got, dangling := visible(b.dir); len(got) != 1 || dangling != nil || inspect(b.Dir.dir, "own").Kind != absent {
				t.Fatalf("%+v, step %d: sync has lost track of some of %v and %v", c, step, got, dangling)
			}
			b.stop()
		}
	}
}

func TestFailedAdoptionReleasesTheHostsFiles(t *testing.T) {
	host, last := picture{"a": "644 original", "b": "644 original"}, picture{"c": "644 2"}
	for n, failed := int64(1), true; failed; n++ {
		b := newBed(t, host)
		must(t, errors.Join(b.start(true), b.apply("first", picture{"c": "644 1"})))
		_, err := b.stage("next", picture{"a": "644 1", "b": "644 1"})
		must(t, err)
		var syncs atomic.Int64
		t.Cleanup(durable.Mount(b.top, func() error {
			if syncs.Add(1) == n {
				return syscall.ENOSPC
			}
			return nil
		}, nil))
		failed = b.Switch("next") != nil
		syncs.Store(n)
		must(t, errors.Join(b.Switch("first"), b.apply("last", last)))
		b.want(host, last)
	}
}

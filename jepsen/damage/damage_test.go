//go:build linux

package damage

import (
	"errors"
	"maps"
	"math/bits"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// directory makes one with some files, and returns what they hold.
func directory(t *testing.T) (dir string, held map[string]string) {
	t.Helper()
	dir = t.TempDir()
	held = map[string]string{"a": strings.Repeat("a", 1000), "b": "", "sub/c": "c"}
	for name, text := range held {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir, held
}

func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	paths, _, err := files(dir)
	if err != nil {
		t.Fatal(err)
	}
	held := map[string]string{}
	for _, p := range paths {
		b, err := os.ReadFile(filepath.Join(dir, p))
		if err != nil {
			t.Fatal(err)
		}
		held[p] = string(b)
	}
	return held
}

// Each does to one file what its evidence says, and nothing else; the same seed does the same.
func TestWounds(t *testing.T) {
	for name, c := range map[string]struct {
		do    func(string, *rand.Rand) (Wound, error)
		apply func(text string, w Wound) (now string, gone bool)
	}{
		"flip": {FlipBit, func(text string, w Wound) (string, bool) {
			if bits.OnesCount64(uint64(w.Before^w.After)) != 1 || text[w.Offset] != byte(w.Before) {
				t.Errorf("no flip of a bit: %v", w)
			}
			b := []byte(text)
			b[w.Offset] = byte(w.After)
			return string(b), false
		}},
		"truncate": {Truncate, func(text string, w Wound) (string, bool) {
			if w.After >= w.Before {
				t.Errorf("nothing is cut off: %v", w)
			}
			return text[:w.After], false
		}},
		"remove": {Remove, func(string, Wound) (string, bool) { return "", true }},
	} {
		for seed := range uint64(20) {
			dir, want := directory(t)
			w, err := c.do(dir, rand.New(rand.NewPCG(seed, 0)))
			if err != nil {
				t.Fatal(err)
			}
			now, gone := c.apply(want[w.Path], w)
			want[w.Path] = now
			if gone {
				delete(want, w.Path)
			}
			if got := contents(t, dir); !maps.Equal(got, want) {
				t.Errorf("%s: %v did something else", name, w)
			}
			again, _ := directory(t)
			if v, err := c.do(again, rand.New(rand.NewPCG(seed, 0))); v != w || err != nil {
				t.Errorf("%s: seed %d does %v, and then %v, %v", name, seed, w, v, err)
			}
		}
	}
	if w, err := FlipBit(t.TempDir(), rand.New(rand.NewPCG(1, 0))); err == nil {
		t.Errorf("damage to an empty directory: %v", w)
	}
}

func TestCopies(t *testing.T) {
	dir, held := directory(t)
	socket, err := net.Listen("unix", filepath.Join(dir, "socket")) // is left out
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	kept := filepath.Join(t.TempDir(), "kept")
	if c, err := Keep(dir, kept); err != nil || c != (Copy{3, 1001}) {
		t.Fatalf("keep: %v, %v", c, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "new"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Replace(dir, kept); err != nil {
		t.Fatal(err)
	}
	if got := contents(t, dir); !maps.Equal(got, held) {
		t.Errorf("rolled back: %v", got)
	}
	if c, err := Wipe(dir); err != nil || c != (Copy{3, 1001}) {
		t.Errorf("wipe: %v, %v", c, err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left after wiping: %v, %v", left, err)
	}
}

package logstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/storage"
)

const tinySegment = logstore.SegmentHead + 1<<10

// An image is a copy of a store's files, by file name.
type image map[string][]byte

// imageOf reads the files in path. The store may be running, so it starts over if a
// file disappears.
func imageOf(path string) (image, error) {
	for {
		names, err := os.ReadDir(path)
		if err != nil {
			return nil, err
		}
		files := make(image)
		for _, n := range names {
			b, err := os.ReadFile(filepath.Join(path, n.Name()))
			if errors.Is(err, os.ErrNotExist) {
				break
			}
			if err != nil {
				return nil, err
			}
			files[n.Name()] = b
		}
		if len(files) == len(names) {
			return files, nil
		}
	}
}

// write replaces the contents of the directory path with files.
func (files image) write(path string) error {
	err := errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700))
	for name, b := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(path, name), b, 0o600))
	}
	return err
}

// names returns the file names in segment order.
func (files image) names() []string { return slices.Sorted(maps.Keys(files)) }

// with returns a copy of files in which the named file has the contents b.
func (files image) with(name string, b []byte) image {
	files = maps.Clone(files)
	files[name] = b
	return files
}

// filled creates a store with two groups, and returns its path and files. If closed is
// false, the files are as a crash would leave them.
func filled(t *testing.T, closed bool, segment int64) (path string, files image) {
	t.Helper()
	path = newPath(t)
	synctest.Test(t, func(t *testing.T) {
		s := open(t, path, logstore.WithSegmentSize(logstore.Options{}, segment))
		for _, name := range []string{"a", "b"} {
			g := group(t, s, name)
			for i := range uint64(8) {
				mustStore(t, g, entries(3*i+1, 3, "some data"))
			}
			if err := g.SetUint64([]byte("CurrentTerm"), 77); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait() // until the store has preallocated its next segment
		var err error
		if closed {
			err = s.Close()
		}
		if err == nil {
			files, err = imageOf(path)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	if len(files) < 3 && segment == tinySegment {
		t.Fatalf("invalid test setup: only %d segments", len(files))
	}
	return path, files
}

// readBack opens the store at path, and returns the last index and term of both groups.
// It verifies that the entries are a prefix of those that filled wrote.
func readBack(path string) (lasts, terms [2]uint64, err error) {
	s, err := logstore.Open(path, logstore.WithSegmentSize(logstore.Options{}, tinySegment))
	if err != nil {
		return lasts, terms, err
	}
	defer s.Close()
	for n, name := range []string{"a", "b"} {
		g, err := s.Group(name)
		if err != nil {
			return lasts, terms, err
		}
		first, err1 := g.FirstIndex()
		last, err2 := g.LastIndex()
		term, err3 := g.GetUint64([]byte("CurrentTerm"))
		if err := errors.Join(err1, err2, err3); err != nil || first > 1 {
			return lasts, terms, fmt.Errorf("entries %d to %d: %w", first, last, err)
		}
		for i := range last {
			var log raft.Log
			if err := g.GetLog(i+1, &log); err != nil || string(log.Data) != fmt.Sprint("some data ", i+1) {
				return lasts, terms, fmt.Errorf("entry %d is %q: %w", i+1, log.Data, err)
			}
		}
		lasts[n], terms[n] = last, term
	}
	return lasts, terms, nil
}

// intact returns nil if the store at path has everything that filled wrote.
func intact(path string) error {
	lasts, terms, err := readBack(path)
	if err == nil && (lasts != [2]uint64{24, 24} || terms != [2]uint64{77, 77}) {
		err = fmt.Errorf("last entries %v, terms %v", lasts, terms)
	}
	return err
}

// A flipped bit is detected in every byte that is in use, including in the last commit
// before a crash.
func TestFlippedBits(t *testing.T) {
	for name, closed := range map[string]bool{"closed": true, "crashed": false} {
		t.Run(name, func(t *testing.T) {
			path, files := filled(t, closed, tinySegment)
			if err := files.write(path); err != nil {
				t.Fatal(err)
			}
			if err := intact(path); err != nil {
				t.Fatal(err)
			}
			harmless, found := 0, 0
			names := files.names()
			for _, name := range names[max(0, len(names)-3):] { // the last one may be only preallocated
				used := len(bytes.TrimRight(files[name], "\x00"))
				for at := range used {
					if at > 64 && at < logstore.SegmentHead { // unused part of the header page
						continue
					}
					b := bytes.Clone(files[name])
					b[at] ^= 1 << (at % 8)
					if err := files.with(name, b).write(path); err != nil {
						t.Fatal(err)
					}
					switch err := intact(path); {
					case errors.Is(err, storage.ErrDamaged):
						found++
					case err == nil && (files[name][at] == 0 || at > 36 && at < logstore.SegmentHead):
						harmless++ // padding
					default:
						t.Fatalf("%s, byte %d of %d: got %v, want ErrDamaged", name, at, used, err)
					}
				}
			}
			if harmless > found/10 {
				t.Errorf("%d flips did no harm, %d were found", harmless, found)
			}
		})
	}
}

// Truncating a segment at any point is damage, because segments are created at their
// full size.
func TestTruncatedFiles(t *testing.T) {
	path, files := filled(t, true, tinySegment)
	for _, name := range files.names() {
		for size := range len(files[name]) {
			if size > 64 && size < logstore.SegmentHead {
				continue
			}
			if err := files.with(name, files[name][:size]).write(path); err != nil {
				t.Fatal(err)
			}
			if err := intact(path); !errors.Is(err, storage.ErrDamaged) {
				t.Fatalf("%s truncated to %d bytes: got %v, want ErrDamaged", name, size, err)
			}
		}
	}
}

// If the end of the last segment is zeroed, the log is either reported as damaged or is
// shorter, but never has wrong entries. Only zeros that cover whole sectors can pass
// for an unfinished commit.
func TestZeroedTail(t *testing.T) {
	path, files := filled(t, false, 16<<10)
	last := files.names()[0] // the only segment, so no entries were moved
	used := len(bytes.TrimRight(files[last], "\x00"))
	shorter := 0
	for at := logstore.SegmentHead; at < used; at++ {
		b := bytes.Clone(files[last])
		clear(b[at:])
		if err := files.with(last, b).write(path); err != nil {
			t.Fatal(err)
		}
		lasts, _, err := readBack(path)
		switch {
		case errors.Is(err, storage.ErrDamaged):
		case err != nil || lasts[0] > 24 || lasts[1] > 24:
			t.Fatalf("zeros from %d on: got %v, %v", at, lasts, err)
		default:
			shorter++
		}
	}
	if shorter == 0 {
		t.Error("invalid test setup: no case produced a shorter log")
	}
}

// A missing, foreign, swapped or surplus segment is reported as damage.
func TestDamagedFiles(t *testing.T) {
	_, foreign := filled(t, true, tinySegment)
	without := func(n int) func(files image) {
		return func(files image) { delete(files, files.names()[n]) }
	}
	for name, damage := range map[string]func(files image){
		"first missing":  without(0),
		"second missing": without(1),
		"last missing": func(files image) {
			for len(bytes.TrimRight(files[files.names()[len(files)-1]][logstore.SegmentHead:], "\x00")) == 0 {
				without(len(files) - 1)(files) // skip the preallocated segment
			}
			without(len(files) - 1)(files)
		},
		"foreign":   func(files image) { name := files.names()[1]; files[name] = foreign[name] },
		"exchanged": func(files image) { n := files.names(); files[n[0]], files[n[1]] = files[n[1]], files[n[0]] },
		"again": func(files image) {
			n := files.names()
			var number int
			_, _ = fmt.Sscanf(n[len(n)-1], "%x", &number)
			files[fmt.Sprintf("%08x.seg", number+1)] = files[n[0]]
		},
		"empty": func(files image) { files[files.names()[0]] = nil },
		"commit cut out": func(files image) { // as if it had never been written
			first := files.names()[0] // its contents depend on what the cleaner has moved
			b := bytes.Clone(files[first])
			middle := b[logstore.SegmentHead+100:]
			at := bytes.Index(middle, []byte("some data"))
			clear(b[logstore.SegmentHead+at : logstore.SegmentHead+at+130])
			files[first] = b
		},
	} {
		t.Run(name, func(t *testing.T) {
			path, files := filled(t, true, tinySegment)
			damage(files)
			if err := files.write(path); err != nil {
				t.Fatal(err)
			}
			if err := intact(path); !errors.Is(err, storage.ErrDamaged) {
				t.Fatalf("got %v, want ErrDamaged", err)
			}
		})
	}
}

// Open deletes a segment file that a crash left incomplete.
func TestUnfinishedSegment(t *testing.T) {
	path, files := filled(t, true, tinySegment)
	files["000000ff.seg.new"] = []byte("unfinished")
	if err := files.write(path); err != nil {
		t.Fatal(err)
	}
	if err := intact(path); err != nil {
		t.Fatal(err)
	}
	files, err := imageOf(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, ok := files["000000ff.seg.new"]; ok {
		t.Error("the incomplete segment was not deleted")
	}
}

// flip corrupts the first occurrence of data in the files in path.
func flip(t *testing.T, path, data string) {
	t.Helper()
	files, err := imageOf(path)
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range files {
		at := bytes.Index(b, []byte(data))
		if at < 0 {
			continue
		}
		f, err := os.OpenFile(filepath.Join(path, name), os.O_RDWR, 0)
		if err == nil {
			_, err = f.WriteAt([]byte{b[at] ^ 1}, int64(at))
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Fatalf("%q is in no file", data)
}

// Damage that occurs while the store is open is detected when the entry is read.
func TestDamageWhileOpen(t *testing.T) {
	path := newPath(t)
	s := open(t, path, &logstore.Options{CacheEntries: 1})
	g := group(t, s, "g")
	mustStore(t, g, entries(100, 50, "entry"))
	flip(t, path, "entry 123")
	var log raft.Log
	if err := g.GetLog(123, &log); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
	if err := g.GetLog(124, &log); err != nil {
		t.Errorf("the next entry: %v", err)
	}
}

// If the cleaner finds damage while moving entries, the store stops instead of copying
// the damaged data.
func TestDamageBeforeAMove(t *testing.T) {
	path := newPath(t)
	s := open(t, path, logstore.WithSegmentSize(logstore.Options{}, 8<<10))
	idle, busy := group(t, s, "idle"), group(t, s, "busy")
	mustStore(t, idle, entries(1, 3, "idle"))
	flip(t, path, "idle 2")
	var err error
	for i := uint64(1); err == nil && i < 100_000; i++ {
		if err = busy.StoreLogs(entries(i, 1, strings.Repeat("busy", 100))); err == nil {
			err = busy.DeleteRange(0, i-1)
		}
	}
	if !errors.Is(err, storage.ErrDamaged) || !errors.Is(err, storage.ErrFailed) {
		t.Errorf("got %v, want ErrFailed and ErrDamaged", err)
	}
}

// A crash persists an arbitrary subset of the last commit's sectors. Afterwards, all
// acknowledged writes are present, the last commit is either complete or absent, and
// the store is usable.
func TestTornCommits(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		base := newDir(t)
		m := &model{strict: true, groups: map[string]modelGroup{}}
		var mu sync.Mutex // protects the variables below, because the cleaner commits too
		var before, after image
		skip := -1 // number of commits before the one to tear; negative if none will be
		openAt := func(dir string) error {
			o := logstore.WithCommitHook(logstore.Options{CacheEntries: 2}, func(put func() error) error {
				mu.Lock()
				defer mu.Unlock()
				if skip--; skip != -1 {
					return put()
				}
				b, err1 := imageOf(filepath.Join(dir, "raft-log"))
				err2 := put()
				a, err3 := imageOf(filepath.Join(dir, "raft-log"))
				before, after = b, a
				return errors.Join(err1, err2, err3)
			})
			e, err := logstore.OpenEngine(logstore.Journal, dir, logstore.WithSegmentSize(*o, tinySegment))
			if err == nil {
				m.engine = e
			}
			return err
		}
		if err := openAt(base); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = m.engine.Close() }()
		forget := func() {
			mu.Lock()
			defer mu.Unlock()
			before, after = nil, nil
		}
		crashes := 0
		crash := func(t *rapid.T) {
			acked := make(map[string]modelGroup)
			for name, g := range m.groups {
				acked[name] = g.clone()
			}
			n := rapid.IntRange(0, 1).Draw(t, "skip")
			mu.Lock()
			skip = n
			mu.Unlock()
			rapid.SampledFrom([]func(*rapid.T){m.append, m.delete, m.set}).Draw(t, "op")(t)
			mu.Lock()
			skip = -1
			before, after := before, after
			mu.Unlock()
			if before == nil {
				return
			}
			torn := maps.Clone(after)
			for name, b := range after {
				old := before[name]
				if len(old) != len(b) || bytes.Equal(old, b) {
					continue
				}
				mixed := bytes.Clone(b)
				for at := 0; at < len(b); at += 512 {
					if end := min(at+512, len(b)); !bytes.Equal(old[at:end], b[at:end]) && rapid.Bool().Draw(t, "lost") {
						copy(mixed[at:end], old[at:end])
					}
				}
				torn[name] = mixed
			}
			err := m.engine.Close()
			forget()
			crashes++
			dir := filepath.Join(base, fmt.Sprint(crashes))
			err = errors.Join(err, os.Mkdir(dir, 0o700), torn.write(filepath.Join(dir, "raft-log")), openAt(dir))
			if err != nil {
				t.Fatal(err)
			}
			if err = compare(m.engine, m.groups); err == nil {
				return
			}
			for name := range m.groups {
				if _, ok := acked[name]; !ok { // the group was created during the operation that crashed
					acked[name] = modelGroup{map[uint64]raft.Log{}, map[string]string{}}
				}
			}
			if err2 := compare(m.engine, acked); err2 != nil {
				t.Fatalf("neither what was written: %v,\nnor what was acknowledged: %v", err, err2)
			}
			m.groups = acked
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": m.append, "delete": m.delete, "set": m.set, "remove": m.remove, "crash": crash, "crash again": crash,
			"": func(t *rapid.T) {
				if err := compare(m.engine, m.groups); err != nil {
					t.Fatal(err)
				}
			},
		})
	})
}

// After a clean shutdown, damage in the last data commit is detected even if that
// commit has sectors of zeros. Without the close record, it would look like a torn
// write.
func TestLastCommitOfAClosedStore(t *testing.T) {
	path := newPath(t)
	s := open(t, path, nil)
	mustStore(t, group(t, s, "g"), []*raft.Log{{Index: 1, Data: append([]byte("some data"), make([]byte, 4096)...)}})
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	flip(t, path, "some data")
	if _, err := logstore.Open(path, nil); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

// A power failure loses everything that was not synced. Acknowledged writes survive,
// and so does anything that Open has read, even if its original fsync had failed.
func TestPowerLoss(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		base := newDir(t)
		m := &model{strict: true, groups: map[string]modelGroup{}}
		var mu sync.Mutex   // protects the variables below, because the cleaner and preallocator sync too
		disk := make(image) // the file contents that were synced
		failing := false
		openAt := func(dir string) error {
			o := logstore.WithFsync(logstore.Options{CacheEntries: 2}, func(f *os.File) error {
				b, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<20))
				mu.Lock()
				defer mu.Unlock()
				if failing {
					return errInjected
				}
				disk[strings.TrimSuffix(filepath.Base(f.Name()), ".new")] = b
				return err
			})
			e, err := logstore.OpenEngine(logstore.Journal, dir, logstore.WithSegmentSize(*o, tinySegment))
			if err == nil {
				m.engine = e
			}
			return err
		}
		if err := openAt(base); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = m.engine.Close() }()
		path, failures := base, 0
		fail := func(t *rapid.T) {
			mu.Lock()
			left, err := imageOf(filepath.Join(path, "raft-log"))
			for name := range left {
				if left[name] = disk[name]; strings.HasSuffix(name, ".new") {
					delete(left, name)
				}
			}
			mu.Unlock()
			failures++
			path = filepath.Join(base, fmt.Sprint(failures))
			err = errors.Join(err, m.engine.Close(), os.Mkdir(path, 0o700), left.write(filepath.Join(path, "raft-log")))
			disk = maps.Clone(left)
			if err := errors.Join(err, openAt(path)); err != nil {
				t.Fatal(err)
			}
		}
		failSync := func(t *rapid.T) {
			name := rapid.SampledFrom(modelNames).Draw(t, "group")
			mg, ok := m.groups[name]
			if !ok {
				return
			}
			g, err := m.engine.Group(name)
			if err != nil {
				t.Fatal(err)
			}
			mu.Lock()
			failing = true
			mu.Unlock()
			if err := g.Set([]byte("a"), []byte("unknown")); !errors.Is(err, storage.ErrFailed) {
				t.Fatalf("got %v, want ErrFailed", err)
			}
			err = m.engine.Close()
			mu.Lock()
			failing = false
			mu.Unlock()
			if err := errors.Join(err, openAt(path)); err != nil {
				t.Fatal(err)
			}
			g, err = m.engine.Group(name)
			if err != nil {
				t.Fatal(err)
			}
			value, err := g.Get([]byte("a"))
			if err != nil {
				t.Fatal(err)
			}
			if string(value) == "unknown" {
				mg.stable["a"] = "unknown"
			}
			fail(t)
		}
		t.Repeat(map[string]func(*rapid.T){
			"append": m.append, "append more": m.append, "delete": m.delete, "set": m.set, "remove": m.remove, "fail": fail, "fail to sync": failSync,
			"": func(t *rapid.T) {
				if err := compare(m.engine, m.groups); err != nil {
					t.Fatal(err)
				}
			},
		})
	})
}

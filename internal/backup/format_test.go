package backup

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/describe"
)

func put(key, value string) client.Change {
	return client.Change{Verb: client.VerbPut, Key: key, Value: []byte(value)}
}

// sampleBackup returns a backup with two keyspaces.
func sampleBackup(t *testing.T) []byte {
	t.Helper()
	var b bytes.Buffer
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	w, err := NewWriter(&b, Head{Node: "a", At: time.Unix(1, 0).UTC()})
	must(err)
	must(w.Begin(Keyspace{Name: "net", Description: describe.Description{Mode: "eventual", Settings: client.KeyspaceSettings{MaxKeys: 5}}}))
	bound := put("b", "gone with its node")
	bound.Ephemeral = true
	until := put("c", "3")
	until.Expires = time.UnixMilli(1 << 41)
	must(w.Changes([]client.Change{put("a", "1"), bound, until}))
	must(w.Changes([]client.Change{bound}))
	must(w.Changes([]client.Change{bound, bound}))
	must(w.Changes([]client.Change{{Verb: client.VerbSetAdd, Key: "d", Path: []string{"x"}}}))
	must(w.Changes([]client.Change{{Verb: client.VerbSetAdd, Key: "d", Path: []string{"y"}}}))
	count, err := w.End()
	must(err)
	if want := (Count{Keys: 3, Changes: 4, Bound: 4}); count != want {
		t.Errorf("written: got %+v, want %+v", count, want)
	}
	must(w.Begin(Keyspace{Name: "empty", Description: describe.Description{Mode: "strong", Voters: 3}}))
	_, err = w.End()
	must(err)
	must(w.Close())
	return b.Bytes()
}

func TestPackedMatchesChanges(t *testing.T) {
	bound := put("b", "gone with its node")
	bound.Ephemeral = true
	until := put("b", "2")
	until.Expires = time.UnixMilli(1 << 41)
	element := client.Change{Verb: client.VerbSetAdd, Key: "c", Path: []string{"x"}}
	chunks := [][]client.Change{{put("a", "1"), until}, {until, bound, element}, {bound}, {}, {element, element}}
	var files [2]bytes.Buffer
	for i, write := range []func(*Writer, []client.Change) error{
		(*Writer).Changes,
		func(w *Writer, changes []client.Change) error { return w.Packed(client.AppendChanges(nil, changes)) },
	} {
		w, err := NewWriter(&files[i], Head{})
		if err = errors.Join(err, w.Begin(Keyspace{Name: "net"})); err != nil {
			t.Fatal(err)
		}
		for _, changes := range chunks {
			if err := write(w, changes); err != nil {
				t.Fatal(err)
			}
		}
		count, err := w.End()
		if want := (Count{Keys: 3, Changes: 6, Bound: 2}); err != nil || count != want {
			t.Errorf("method %d: got %+v, %v, want %+v", i, count, err, want)
		}
	}
	if !bytes.Equal(files[0].Bytes(), files[1].Bytes()) {
		t.Errorf("got\n%q and\n%q", &files[0], &files[1])
	}
	w, _ := NewWriter(new(bytes.Buffer), Head{})
	if err := w.Packed(client.AppendChanges(nil, chunks[0])[:20]); err == nil {
		t.Error("a truncated chunk was accepted")
	}
}

func TestRoundTrip(t *testing.T) {
	f, err := Read(bytes.NewReader(sampleBackup(t)))
	if err != nil {
		t.Fatal(err)
	}
	if f.Head.Node != "a" || len(f.Parts) != 2 || f.Parts[0].Keyspace.Settings.MaxKeys != 5 || f.Parts[1].Keyspace.Voters != 3 {
		t.Errorf("got %+v with %+v", f, f.Parts)
	}
	var got []client.Change
	for changes, err := range f.Parts[0].Changes() {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, changes...)
	}
	until := put("c", "3")
	until.Expires = time.UnixMilli(1 << 41)
	want := []client.Change{put("a", "1"), until, {Verb: client.VerbSetAdd, Key: "d", Path: []string{"x"}}, {Verb: client.VerbSetAdd, Key: "d", Path: []string{"y"}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	for range f.Parts[1].Changes() {
		t.Error("the empty keyspace has changes")
	}
}

// Read rejects a file in which any byte is changed, missing or appended, and reports an
// offset at or before that byte.
func TestCorruptionIsDetected(t *testing.T) {
	intact := sampleBackup(t)
	check := func(at int, file []byte) {
		t.Helper()
		_, err := Read(bytes.NewReader(file))
		var corrupt *CorruptionError
		switch {
		case err == nil:
			t.Errorf("corruption at byte %d was not detected", at)
		case at < len(Format): // reported as another kind of file, or as another version
		case !errors.As(err, &corrupt) || corrupt.At > int64(at):
			t.Errorf("corruption at byte %d: got %v", at, err)
		}
	}
	for i := range intact {
		check(i, intact[:i])
		changed := bytes.Clone(intact)
		changed[i] ^= 4
		check(i, changed)
	}
	check(len(intact), append(bytes.Clone(intact), 0))

	// Dropping or duplicating a whole frame leaves all checksums intact, but must still
	// be detected.
	var frames [][]byte
	f := newFrameReader(bytes.NewReader(intact), int64(len(Format)), 0)
	for f.nextOffset < int64(len(intact)) {
		if _, _, err := f.read(); err != nil {
			t.Fatal(err)
		}
		frames = append(frames, intact[f.offset:f.nextOffset])
	}
	join := func(frames ...[]byte) []byte { return append([]byte(Format), bytes.Join(frames, nil)...) }
	for i := range frames {
		rest := append([][]byte{}, frames[i+1:]...)
		if _, err := Read(bytes.NewReader(join(append(append([][]byte{}, frames[:i]...), rest...)...))); err == nil {
			t.Errorf("missing frame %d was not detected", i)
		}
		if _, err := Read(bytes.NewReader(join(append(append([][]byte{}, frames[:i+1]...), frames[i:]...)...))); err == nil {
			t.Errorf("duplicate frame %d was not detected", i)
		}
	}
}

func TestCorruptionErrorLocation(t *testing.T) {
	intact := sampleBackup(t)
	at := bytes.Index(intact, []byte("\xc4\x01y")) // the element in the second chunk of key d
	intact[at]++
	_, err := Read(bytes.NewReader(intact))
	if err == nil || !strings.Contains(err.Error(), `in keyspace net after key "d"`) {
		t.Errorf("got %v", err)
	}
	_, err = Read(strings.NewReader("meshkv-backup/12\n and more"))
	if err == nil || !strings.Contains(err.Error(), "meshkv-backup/12") {
		t.Errorf("a later version: got %v", err)
	}
	if _, err = Read(strings.NewReader("{}")); !errors.Is(err, ErrFormat) {
		t.Errorf("another file: got %v", err)
	}
}

func FuzzRead(f *testing.F) {
	f.Add([]byte(Format))
	f.Fuzz(func(t *testing.T, b []byte) {
		file, err := Read(bytes.NewReader(b))
		if err != nil {
			return
		}
		for _, p := range file.Parts {
			for _, err := range p.Changes() {
				if err != nil {
					t.Errorf("a verified file cannot be read again: %v", err)
				}
			}
		}
	})
}

// Format 3 only gave unused fields a meaning, so a format 2 file differs in its first line alone.
func TestFormat2IsRead(t *testing.T) {
	current := sampleBackup(t)
	want, err := Read(bytes.NewReader(current))
	if err != nil {
		t.Fatal(err)
	}
	got, err := Read(bytes.NewReader(append([]byte("meshkv-backup/2\n"), current[len(Format):]...)))
	if err != nil || got.Count != want.Count {
		t.Fatalf("got %+v, %v, want %+v", got, err, want.Count)
	}
}

// A keyspace that fails halfway is dropped, and does not affect its neighbors or the totals.
func TestPoolsMissingAndSecurity(t *testing.T) {
	var b bytes.Buffer
	w, err := NewWriter(&b, Head{})
	if err != nil {
		t.Fatal(err)
	}
	pool := Pool{Name: []byte("ips\xff"), First: 1, Last: 9, Blocks: []client.SavedBlock{{First: 2, Size: 1, Token: 77}}}
	missing := []Missing{{"half", "node gone"}, {"never", "no quorum"}}
	err = errors.Join(
		w.Security([]byte("records")),
		w.Begin(Keyspace{Name: "half"}), w.Changes([]client.Change{put("z", "1")}), w.Missing(missing[0]), w.Missing(missing[1]),
		w.Begin(Keyspace{Name: "net", HighWater: 50}), w.Changes([]client.Change{put("a", "1")}), w.Pool(pool),
	)
	_, end := w.End()
	if err := errors.Join(err, end, w.Close()); err != nil {
		t.Fatal(err)
	}
	f, err := Read(bytes.NewReader(b.Bytes()))
	if err != nil || len(f.Parts) != 1 || f.Count.Keys != 1 || !reflect.DeepEqual(f.Missing, missing) || string(f.Security[0]) != "records" {
		t.Fatalf("Read = %+v, %v", f, err)
	}
	part, frames := f.Parts[0], 0
	for changes, err := range part.Changes() {
		if frames++; err != nil || changes[0].Key != "a" {
			t.Errorf("changes: %v, %v", changes, err)
		}
	}
	for got, err := range part.Pools() {
		if frames++; err != nil || !reflect.DeepEqual(got, pool) {
			t.Errorf("pool: %+v, %v", got, err)
		}
	}
	if frames != 2 || part.HighWater() != 77 {
		t.Errorf("read %d frames and the high-water mark %d, want 2 and the block's token", frames, part.HighWater())
	}
}

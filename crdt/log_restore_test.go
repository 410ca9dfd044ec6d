package crdt

import (
	"errors"
	"testing"
)

// The cells have no index here, unlike those of a keyspace.
func TestLogEvictsRestoredEntriesByTimeOfBackup(t *testing.T) {
	r := NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()})
	write := func(ms int64, want string, change func(*Draft) error) {
		t.Helper()
		d := r.Draft(HLCAt(ms), func(*Cell) bool { return true })
		if err := change(d); err != nil {
			t.Fatal(err)
		}
		r.Commit(d)
		var got []byte
		for _, c := range LogEntries(cellsOf(r, "log")) {
			got = append(got, c.Value...)
		}
		if string(got) != want {
			t.Errorf("at %d ms: got %s, want %s", ms, got, want)
		}
	}
	const savedMs = 1
	add := func(d *Draft, value string) error { return d.LogAppend("log", []byte(value)) }
	restore := func(d *Draft, value string) error { return d.LogRestore("log", []byte(value), savedMs) }
	write(1, "a", func(d *Draft) error { return errors.Join(d.LogCap("log", 3), add(d, "a")) })
	write(2, "ab", func(d *Draft) error { return add(d, "b") })
	write(3, "b12", func(d *Draft) error { return errors.Join(restore(d, "1"), restore(d, "2")) })
	write(4, "b23", func(d *Draft) error { return restore(d, "3") })
	write(5, "b3c", func(d *Draft) error { return add(d, "c") })
	write(6, "cde", func(d *Draft) error { return errors.Join(add(d, "d"), add(d, "e")) })
}

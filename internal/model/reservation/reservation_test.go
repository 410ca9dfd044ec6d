package reservation

import (
	"strconv"
	"testing"
	"time"
)

func TestTableKeepsLocksBeforeKeys(t *testing.T) {
	start := time.Unix(1<<33, 0)
	var b Builder
	for i := range MaxEntries + 10 {
		b.Add(Key, strconv.Itoa(i), start.Add(time.Duration(i)*time.Second))
	}
	lockEnd := start.Add(24 * time.Hour)
	b.Add(Lock, "0", lockEnd)
	b.Add(Lock, "0", start)
	table, end, omitted := b.Table(start)
	if omitted != 11 || len(table) > 64<<10 || !end.Equal(lockEnd.Add(time.Second)) || !table.Until(Lock, "0").Equal(end) {
		t.Errorf("got %d bytes until %v, without %d entries", len(table), end, omitted)
	}
	for i := range MaxEntries + 10 {
		want := start.Add(time.Duration(i+1) * time.Second)
		if i >= MaxEntries-1 {
			want = time.Time{}
		}
		if got := table.Until(Key, strconv.Itoa(i)); !got.Equal(want) {
			t.Fatalf("key %d is reserved until %v, want %v", i, got, want)
		}
	}
}

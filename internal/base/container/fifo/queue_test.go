package fifo

import (
	"testing"

	"pgregory.net/rapid"
)

// chunkCount returns the number of chunks that q retains, including the spare.
func chunkCount[T any](q *Queue[T]) (chunks int) {
	for _, c := range q.chunks {
		if c != nil {
			chunks++
		}
	}
	if q.spare != nil {
		chunks++
	}
	return chunks
}

// After any sequence of operations, a Queue has the same items as a slice. It retains
// no dropped item, and no chunks except those in use and one spare.
func TestQueueEqualsSlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q Queue[*int]
		var model []*int
		for range rapid.IntRange(1, 20).Draw(t, "runs") {
			// Favor run lengths near the chunk size, to exercise chunk boundaries.
			n := rapid.OneOf(rapid.IntRange(1, 3), rapid.IntRange(chunkItems-2, chunkItems+2), rapid.IntRange(1, 5*chunkItems)).Draw(t, "n")
			switch rapid.IntRange(0, 7).Draw(t, "what") {
			case 0:
				q.Reset()
				model = nil
				if chunkCount(&q) != 0 || q.chunks != nil {
					t.Fatal("chunks are retained after Reset")
				}
			case 1, 2, 3:
				for range min(n, len(model)) {
					dropped := q.At(0)
					q.Drop()
					model = model[1:]
					if *dropped != nil {
						t.Fatal("a dropped item was not zeroed")
					}
				}
			default:
				for range n {
					item := new(int)
					q.Push(item)
					model = append(model, item)
				}
			}
			if q.Len() != len(model) {
				t.Fatalf("%d items, want %d", q.Len(), len(model))
			}
			for i, want := range model {
				if *q.At(i) != want {
					t.Fatalf("item %d of %d differs from the model", i, len(model))
				}
			}
			// Allow a partly used chunk at each end, plus the spare.
			if got, most := chunkCount(&q), (len(model)+chunkItems-2)/chunkItems+2; got > most || len(model) == 0 && got > 1 {
				t.Fatalf("%d chunks for %d items", got, len(model))
			}
		}
	})
}

// Growing the queue does not move existing items.
func TestQueueMovesNoItem(t *testing.T) {
	var q Queue[int]
	var pointers []*int
	for i := range 20 * chunkItems {
		q.Push(i)
		pointers = append(pointers, q.At(i))
	}
	for i, p := range pointers {
		if q.At(i) != p {
			t.Fatalf("item %d moved", i)
		}
	}
}

// A queue that drops items as fast as they are pushed does not allocate.
func TestQueueReusesChunks(t *testing.T) {
	var q Queue[int]
	for i := range 3 * chunkItems {
		q.Push(i)
	}
	if allocs := testing.AllocsPerRun(1, func() { // a single run, because AllocsPerRun rounds the average down
		for i := range 10 * chunkItems {
			q.Drop()
			q.Push(i)
		}
	}); allocs != 0 {
		t.Errorf("%v allocations in 10 chunks of pushes", allocs)
	}
}

func BenchmarkPushDrop(b *testing.B) {
	var q Queue[[5]int]
	for range 1 << 16 {
		q.Push([5]int{})
	}
	b.ReportAllocs()
	for b.Loop() {
		q.Drop()
		q.Push([5]int{1})
	}
}

func BenchmarkAt(b *testing.B) {
	var q Queue[[5]int]
	for range 1 << 16 {
		q.Push([5]int{})
	}
	for i := 0; b.Loop(); i++ {
		if q.At(i & (1<<16 - 1))[0] != 0 {
			b.Fatal("wrong item")
		}
	}
}

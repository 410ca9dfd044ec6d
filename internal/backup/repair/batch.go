package repair

import "github.com/meshkv/meshkv/client"

// A batch is full at half of the limits of one update. The other half is a safety margin: the last key
// can be large, and overwriting a key may also have to replace its concurrently written values.
const (
	batchParts = client.MaxUpdateChanges / 2
	batchBytes = client.MaxUpdateBytes / 2
)

// partBytes estimates the overhead of one part of a value.
const partBytes = 32

// A Batch collects the writes for one call of [Apply].
type Batch struct {
	writes       []*Write
	parts, bytes int
}

// Add appends w, and reports whether the batch is full.
func (b *Batch) Add(w *Write) (full bool) {
	b.writes = append(b.writes, w)
	parts := max(len(w.Edit.Add), len(w.Edit.Remove), 1)
	b.parts += parts
	b.bytes += parts * (partBytes + len(w.Key))
	for i := range w.Edit.Add {
		b.bytes += len(w.Edit.Add[i].Path) + len(w.Edit.Add[i].Value)
	}
	return b.parts >= batchParts || b.bytes >= batchBytes
}

// Take returns the writes, and empties the batch.
func (b *Batch) Take() []*Write {
	writes := b.writes
	*b = Batch{}
	return writes
}

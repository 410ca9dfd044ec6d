package redis

import (
	"hash/maphash"
	"slices"

	"github.com/meshkv/meshkv/client"
)

const (
	// maxBatchChanges limits the changes in one update.
	maxBatchChanges = 512
	// maxBatchBytes limits their size, well within client.MaxUpdateBytes.
	maxBatchBytes = client.MaxUpdateBytes / 2
)

var batchSeed = maphash.MakeSeed()

// A batch collects changes that will be applied as one update: the SETs of a pipeline, those of
// concurrent connections, or the changes of one command.
//
// An update records only its net effect. A batch therefore never changes a key or an element twice,
// because watches and the history would miss the first value.
type batch struct {
	steps []client.Change
	bytes int
	// filter has a bit for the hash of each step's key and path, so that add rarely searches steps.
	filter [64]uint64
}

// batchedSize returns how much of maxBatchBytes a change takes.
func batchedSize(step *client.Change) int {
	size := 64 + len(step.Key) + len(step.Value)
	for _, name := range step.Path {
		size += len(name) + 1
	}
	return size
}

// add appends step unless it needs another update, and reports whether it did. An empty batch
// accepts any step.
func (b *batch) add(step client.Change) bool {
	size := batchedSize(&step)
	if len(b.steps) == maxBatchChanges || len(b.steps) > 0 && b.bytes+size > maxBatchBytes {
		return false
	}
	hash := maphash.String(batchSeed, step.Key)
	for _, name := range step.Path {
		hash ^= maphash.String(batchSeed, name)
	}
	word, bit := &b.filter[hash>>6%uint64(len(b.filter))], uint64(1)<<(hash&63)
	if *word&bit != 0 && b.changes(step.Key, step.Path) {
		return false
	}
	*word |= bit
	b.steps, b.bytes = append(b.steps, step), b.bytes+size
	return true
}

// changes reports whether a step of b has the given key and path.
func (b *batch) changes(key string, path []string) bool {
	for i := range b.steps {
		if b.steps[i].Key == key && slices.Equal(b.steps[i].Path, path) {
			return true
		}
	}
	return false
}

// reset empties b, and keeps its capacity.
func (b *batch) reset() {
	clear(b.steps)
	*b = batch{steps: b.steps[:0]}
}

// An updateBatcher applies the changes of one command in as few updates as possible.
type updateBatcher struct {
	conn    *conn
	pending batch
}

func (b *updateBatcher) add(step client.Change) error {
	for !b.pending.add(step) {
		if err := b.flush(); err != nil {
			return err
		}
	}
	return nil
}

func (b *updateBatcher) flush() error {
	if len(b.pending.steps) == 0 {
		return nil
	}
	defer b.pending.reset()
	return b.conn.update(b.pending.steps...)
}

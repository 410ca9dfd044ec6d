package backup

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/provenance"
)

// A Writer writes a backup. Call Begin, Changes and End for each keyspace, and finally
// Close. Without Close, readers reject the file as truncated. A Writer is not safe for
// concurrent use.
type Writer struct {
	w     io.Writer
	buf   []byte
	next  uint64 // sequence number of the next frame
	key   []byte // most recently written key
	count Count  // totals of the current keyspace
	total Count

	provenance []byte // the records that the next frame of changes, or the end, will carry
	tooLarge   bool   // the current keyspace's provenance is unusable
}

// NewWriter writes the format line and the header to w, and returns a Writer for the
// rest.
func NewWriter(w io.Writer, h Head) (*Writer, error) {
	if _, err := io.WriteString(w, Format); err != nil {
		return nil, err
	}
	b := &Writer{w: w}
	return b, b.json(frameHead, h)
}

func (w *Writer) json(kind uint64, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return w.frame(kind, func(b []byte) []byte { return append(b, body...) })
}

func (w *Writer) frame(kind uint64, body func([]byte) []byte) error {
	b, at := wire.OpenFrame(w.buf[:0])
	fields := 3
	if len(w.provenance) > 0 && (kind == frameChanges || kind == frameEnd) {
		fields++
	}
	b = wire.AppendBody(wire.AppendUint(wire.AppendUint(wire.AppendArray(b, fields), w.next), kind), body)
	if fields > 3 {
		b, w.provenance = wire.AppendBin(b, w.provenance), w.provenance[:0]
	}
	w.buf = wire.SealFrame(b, at)
	w.next++
	_, err := w.w.Write(w.buf)
	return err
}

// Begin starts a keyspace.
func (w *Writer) Begin(k Keyspace) error {
	w.count, w.key = Count{}, w.key[:0]
	w.provenance, w.tooLarge = w.provenance[:0], false
	return w.json(frameKeyspace, k)
}

// addProvenance adds encoded records to the current keyspace. They accumulate while all changes are
// ephemeral, because version 0.5 rejects a frame without changes.
func (w *Writer) addProvenance(records string) {
	w.tooLarge = w.tooLarge || records == provenance.TooLarge || len(w.provenance)+len(records) > 2*provenance.MaxChunk
	if w.tooLarge {
		w.provenance, records = w.provenance[:0], provenance.TooLarge
	}
	w.provenance = append(w.provenance, records...)
}

// Changes writes one chunk of the changes that recreate the keyspace. The chunk must
// fit into an Update. Keys must be in ascending order, with the changes of each key
// adjacent. Ephemeral changes, which are bound to a node or a lease session, are counted
// and skipped.
func (w *Writer) Changes(changes []client.Change) error {
	kept := slices.DeleteFunc(slices.Clone(changes), func(c client.Change) bool { return c.Ephemeral })
	w.count.Bound += len(changes) - len(kept)
	if len(kept) == 0 {
		return nil
	}
	return w.Packed(client.AppendChanges(nil, kept))
}

// Packed is like [Writer.Changes], but takes a chunk that client.AppendChanges has
// already encoded. It normally copies the chunk without decoding it, which halves the
// CPU time.
func (w *Writer) Packed(changes []byte) error {
	count, last := w.count, w.key
	d := wire.NewDecoder(changes)
	for range d.Array() {
		more := d.Fields(9)
		d.Skip(1, 0)
		key := d.Bin()
		d.Skip(6, 0)
		if bound := d.Uint() != 0; bound {
			unpacked, err := client.ReadChanges(changes)
			if err != nil {
				return err
			}
			return w.Changes(unpacked)
		}
		d.Skip(more, 0)
		if count.Changes++; count.Changes == 1 || !bytes.Equal(key, last) {
			count.Keys++
			last = key
		}
	}
	if err := d.End(); err != nil {
		return err
	}
	if count.Changes == w.count.Changes {
		return nil
	}
	w.count, w.key = count, append(w.key[:0], last...)
	return w.frame(frameChanges, func(b []byte) []byte { return append(b, changes...) })
}

// Count returns the totals written so far for the current keyspace.
func (w *Writer) Count() Count { return w.count }

// End finishes the current keyspace and returns its totals.
func (w *Writer) End() (Count, error) {
	w.total.add(w.count)
	return w.count, w.json(frameEnd, w.count)
}

// Pool writes an allocation pool of the current keyspace. To write a large pool, call
// it repeatedly with the same name and further blocks.
func (w *Writer) Pool(p Pool) error { return w.json(framePool, p) }

// Missing records that a keyspace could not be saved. If Begin was already called for
// that keyspace, readers ignore the changes written since.
func (w *Writer) Missing(m Missing) error { return w.json(frameMissing, m) }

// Security writes a page of security records (client permissions and node revocations).
// It must not be called between Begin and End.
func (w *Writer) Security(records []byte) error {
	return w.frame(frameSecurity, func(b []byte) []byte { return append(b, records...) })
}

// Close writes the final frame. It does not close the underlying writer.
func (w *Writer) Close() error { return w.json(frameLast, w.total) }

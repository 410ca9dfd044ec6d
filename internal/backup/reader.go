package backup

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
)

// A File is a backup that [Read] has verified completely.
type File struct {
	Head     Head
	Parts    []*Part // one per keyspace
	Count    Count
	Missing  []Missing
	Security [][]byte // encoded client permissions and node revocations, one element per page
}

// A Part is one keyspace of a backup. It reads its contents from the file on demand.
type Part struct {
	Keyspace Keyspace
	Count    Count

	r        io.ReaderAt
	changes  position // the first frame of changes
	pools    position // the first pool frame; zero if there is none
	maxToken uint64   // highest allocation token among the saved pool blocks

	lastProvenance []byte // the records in the end frame, which include the summary

	substitute iter.Seq2[[]client.Change, error] // if not nil, Changes yields it instead of the file's changes
}

// A position locates a frame in a file.
type position struct {
	offset int64
	seq    uint64
}

// HighWater returns an upper bound of the revisions, fencing tokens and lease IDs that a strong
// keyspace had issued when it was saved.
func (p *Part) HighWater() uint64 {
	k := &p.Keyspace
	if k.HighWater == 0 && k.epoch() < 1<<12 {
		// A format 1 backup records only the revision, so derive the upper bound from the
		// revision. Its upper 32 bits are the epoch e, a counter that increases when the
		// keyspace is recovered or restored. Fencing tokens and lease IDs of epoch e start
		// at e<<40, so they are all below (e+1)<<40.
		return (k.epoch() + 1) << 40
	}
	return max(k.HighWater, k.Revision, p.maxToken)
}

// ErrFormat is returned for a file that is not a backup.
var ErrFormat = errors.New("not a meshkv backup")

// A CorruptionError reports where a backup is corrupt or truncated.
type CorruptionError struct {
	At       int64  // file offset of the corrupt frame
	Keyspace string // keyspace that contains the frame, if any
	Key      string // last intact key before the frame
	Reason   string
}

// Error implements error.
func (e *CorruptionError) Error() string {
	where := fmt.Sprintf("at byte %d", e.At)
	if e.Keyspace != "" {
		where += ", in keyspace " + e.Keyspace
	}
	if e.Key != "" {
		where += fmt.Sprintf(" after key %q", e.Key)
	}
	return where + ": " + e.Reason
}

// A frameReader reads frames sequentially, and verifies their checksums and sequence
// numbers.
type frameReader struct {
	r          *bufio.Reader
	buf        []byte
	offset     int64  // file offset of the most recently read frame
	nextOffset int64  // file offset of the next frame
	nextSeq    uint64 // expected sequence number of the next frame
	provenance []byte // the fourth field of the most recently read frame, if any
}

func newFrameReader(r io.ReaderAt, from int64, n uint64) *frameReader {
	return &frameReader{r: bufio.NewReaderSize(io.NewSectionReader(r, from, 1<<62), 1<<18), nextOffset: from, nextSeq: n}
}

// errTruncated is returned if the file ends before its last frame.
var errTruncated = errors.New("the file ends here: it was truncated, or the backup was interrupted")

// read returns the next frame. The body is valid only until the next call.
func (f *frameReader) read() (kind uint64, body []byte, err error) {
	f.offset = f.nextOffset
	f.buf, err = wire.ReadFrame(f.r, f.buf[:0], maxFrame)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return 0, nil, errTruncated
	case errors.Is(err, wire.ErrFrame):
		return 0, nil, errors.New("checksum mismatch: the backup is damaged")
	case err != nil:
		return 0, nil, err
	}
	f.nextOffset += wire.HeaderBytes + int64(len(f.buf))
	d := wire.NewDecoder(f.buf)
	more := d.Fields(3)
	n, kind, body := d.Uint(), d.Uint(), d.Bin()
	f.provenance = nil
	if more > 0 {
		f.provenance, more = d.Bin(), more-1
	}
	d.Skip(more, 0)
	if err := d.End(); err != nil {
		return 0, nil, err
	}
	if n != f.nextSeq {
		return 0, nil, fmt.Errorf("part of the backup is missing or out of order: found frame %d, but expected frame %d", n, f.nextSeq)
	}
	f.nextSeq++
	return kind, body, nil
}

// Read verifies a whole backup and returns its table of contents. r must stay open
// while the parts are in use. Errors include [ErrFormat], [*CorruptionError] and read
// errors from r.
func Read(r io.ReaderAt) (*File, error) {
	magic := make([]byte, len(Format))
	if n, err := r.ReadAt(magic, 0); err != nil && err != io.EOF {
		return nil, err
	} else if n < len(Format) && slices.ContainsFunc(readable[:], func(line string) bool { return strings.HasPrefix(line, string(magic[:n])) }) {
		return nil, &CorruptionError{At: int64(n), Reason: errTruncated.Error()}
	} else if !slices.Contains(readable[:], string(magic[:n])) {
		if version := anyFormat.Find(magic[:n]); version != nil {
			return nil, fmt.Errorf("the backup's format is %s, which this version of meshkv cannot read", version)
		}
		return nil, ErrFormat
	}
	s := &verifier{file: &File{}, frameReader: newFrameReader(r, int64(len(Format)), 0), r: r}
	for !s.complete {
		if err := s.step(); err != nil {
			corrupt := &CorruptionError{At: s.frameReader.offset, Key: s.key, Reason: err.Error()}
			if s.part != nil {
				corrupt.Keyspace = s.part.Keyspace.Name
			}
			return nil, corrupt
		}
	}
	if _, err := s.frameReader.r.ReadByte(); err != io.EOF {
		return nil, &CorruptionError{At: s.frameReader.nextOffset, Reason: "unexpected data after the end of the backup"}
	}
	return s.file, nil
}

// anyFormat matches the first line of a backup of any version, even if that line is
// incomplete.
var anyFormat = regexp.MustCompile(`^meshkv-backup/[0-9]+`)

// A verifier checks a backup frame by frame, and builds its File.
type verifier struct {
	*frameReader
	file     *File
	r        io.ReaderAt
	part     *Part // the current keyspace; nil between keyspaces
	count    Count // keys and changes seen so far in part
	key      string
	fences   bulk.Fences // seen so far in part
	complete bool
}

func (s *verifier) step() error {
	first := s.nextSeq == 0
	kind, body, err := s.read()
	switch {
	case err != nil:
		return err
	case first != (kind == frameHead), !s.allows(kind):
		return fmt.Errorf("the backup is damaged: unexpected frame of kind %d", kind)
	}
	switch kind {
	case frameHead:
		return json.Unmarshal(body, &s.file.Head)
	case frameKeyspace:
		s.part, s.count, s.key = &Part{r: s.r, changes: position{s.nextOffset, s.nextSeq}}, Count{}, ""
		s.fences = nil
		k := &s.part.Keyspace
		if err := json.Unmarshal(body, k); err != nil {
			return err
		}
		if slices.ContainsFunc(s.file.Parts, func(p *Part) bool { return p.Keyspace.Name == k.Name }) {
			return fmt.Errorf("the backup is damaged: keyspace %s appears twice", k.Name)
		}
		return client.CheckKeyspaceAddress(k.Name)
	case framePool:
		return s.pool(body)
	case frameMissing:
		var m Missing
		err := json.Unmarshal(body, &m)
		s.file.Missing, s.part, s.key = append(s.file.Missing, m), nil, ""
		return err
	case frameSecurity:
		s.file.Security = append(s.file.Security, slices.Clone(body))
		return nil
	case frameChanges:
		return s.changes(body)
	case frameEnd:
		if err := json.Unmarshal(body, &s.part.Count); err != nil {
			return err
		}
		if s.count.Bound = s.part.Count.Bound; s.count != s.part.Count {
			return fmt.Errorf("the backup is damaged: found %d keys, but %d were written to this keyspace", s.count.Keys, s.part.Count.Keys)
		}
		if k := &s.part.Keyspace; k.Mode == client.StrongMode { // the fences are from the same revision as the keys
			k.Consul = describe.Moved(k.Name, s.fences)
		}
		s.part.lastProvenance = slices.Clone(s.provenance)
		s.file.Count.add(s.count)
		s.file.Parts, s.part, s.key = append(s.file.Parts, s.part), nil, ""
		return nil
	case frameLast:
		var all Count
		if err := json.Unmarshal(body, &all); err != nil {
			return err
		}
		if s.complete = all == s.file.Count; !s.complete {
			return fmt.Errorf("the backup is damaged: found %d keys, but %d were written to it", s.file.Count.Keys, all.Keys)
		}
		return nil
	}
	return fmt.Errorf("the backup is damaged or needs a newer meshkv: frame kind %d is unknown to this version", kind)
}

// allows reports whether the file format permits a frame of the given kind at the
// current position.
func (s *verifier) allows(kind uint64) bool {
	switch kind {
	case frameMissing:
		return true
	case frameHead, frameKeyspace, frameLast, frameSecurity:
		return s.part == nil
	case frameChanges:
		return s.part != nil && s.part.pools.offset == 0
	}
	return s.part != nil
}

func (s *verifier) pool(body []byte) error {
	p, err := decodePool(body)
	if err != nil {
		return err
	}
	if len(p.Name) == 0 || p.First > p.Last || len(p.Blocks) > client.MaxSavedBlocks {
		return fmt.Errorf("the backup is damaged: allocation pool %q is invalid: it has no name, reversed bounds or too many blocks", p.Name)
	}
	if s.part.pools.offset == 0 {
		s.part.pools = position{s.offset, s.nextSeq - 1}
	}
	for _, b := range p.Blocks {
		s.part.maxToken = max(s.part.maxToken, uint64(b.Token))
	}
	return nil
}

func (s *verifier) changes(body []byte) error {
	changes, err := client.ReadChanges(body)
	if err != nil {
		return err
	}
	check := client.CheckChanges
	if s.part.Keyspace.Mode == client.StrongMode {
		check = checkStrong
	}
	if err := check(changes); err != nil && !errors.Is(err, client.ErrUpdateSize) { // a single value may exceed the size limit of an update
		return err
	}
	for i := range changes {
		key := changes[i].Key
		if fence, ok := bulk.FenceOf(&changes[i]); ok && s.part.Keyspace.Mode == client.StrongMode {
			s.fences = append(s.fences, fence)
		}
		if s.count.Changes++; s.count.Changes == 1 || key != s.key {
			if key < s.key {
				return errors.New("the backup is damaged: the keys are not in order")
			}
			s.count.Keys++
		}
		s.key = key
	}
	return nil
}

// Changes yields the keyspace's changes in the chunks in which they were written. The
// caller may retain them. The iteration ends after the first error.
func (p *Part) Changes() iter.Seq2[[]client.Change, error] {
	if p.substitute != nil {
		return p.substitute
	}
	return readFrames(p.r, p.changes, frameChanges, client.ReadChanges)
}

// Pools yields the pools of a strong keyspace. A large pool is yielded several times in a row, each
// time with further blocks. The iteration ends after the first error.
func (p *Part) Pools() iter.Seq2[Pool, error] {
	return readFrames(p.r, p.pools, framePool, decodePool)
}

func decodePool(body []byte) (p Pool, err error) {
	err = json.Unmarshal(body, &p)
	return p, err
}

// readFrames decodes the consecutive frames of one kind that start at from. It yields
// nothing if from is zero.
func readFrames[T any](r io.ReaderAt, from position, want uint64, decode func([]byte) (T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		if from == (position{}) {
			return
		}
		for f := newFrameReader(r, from.offset, from.seq); ; {
			kind, body, err := f.read()
			var v T
			if err == nil {
				if kind != want {
					return
				}
				v, err = decode(bytes.Clone(body)) // the yielded values may point into the body
			}
			if err != nil {
				err = fmt.Errorf("the file changed while it was being read: %w", err)
			}
			if !yield(v, err) || err != nil {
				return
			}
		}
	}
}

// checkStrong validates the changes of a strong keyspace.
func checkStrong(changes []client.Change) error {
	for i := range changes {
		if c := &changes[i]; c.Verb != client.VerbPut || c.Key == "" || len(c.Key) > client.MaxStrongKey {
			return fmt.Errorf("the backup is damaged: a strong keyspace has a %v of a key of %d bytes", c.Verb, len(c.Key))
		}
	}
	return nil
}

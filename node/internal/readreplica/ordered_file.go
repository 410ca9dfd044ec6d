package readreplica

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/strong"
)

// The file of a replica is a header line followed by frames:
//
//	header = "meshkv ordered replica 1 " HISTORY "\n"
//	frame  = length (8 bytes) | CRC-32C of the payload (4 bytes) | payload
//
// Integers are big-endian, and each payload is an encoded client.StrongReply. The first
// frames hold all keys at one revision, and each later frame holds complete revisions.
// Every prefix that includes the keys is therefore a state of the keyspace. Appended
// frames are not synced: after a power loss, the replica starts at an earlier revision.
// The file's modification time is when its last state was known to be current.
const (
	headerPrefix    = "meshkv ordered replica 1 "
	frameHeaderSize = 12
	// tempSuffix ends the name of a file that is being written. No keyspace name
	// contains it.
	tempSuffix = "~new"
	// minRewrite is the number of appended bytes below which a file is not rewritten.
	minRewrite = 16 << 20
	// writeRetryDelay is the delay after a failed write.
	writeRetryDelay = 30 * time.Second
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errOtherHistory means that a file has another format, or belongs to a keyspace that
// has since been removed, restored or recovered.
var errOtherHistory = errors.New("the file belongs to another history of the keyspace")

func keyspaceOfFile(name string) string { return strings.TrimSuffix(name, tempSuffix) }

// An orderedFile persists one replica.
type orderedFile struct {
	path      string
	history   string
	level     func(nodes ...string) int
	currentAt func() time.Time // see Contact.CurrentAt

	oldest        atomic.Pointer[uint64]             // the first revision in the file; nil until this process has written it
	stopAppending atomic.Pointer[context.CancelFunc] // makes write return, so that the file is written again
}

// restore loads the replica's data from f, if f is usable.
func (r *orderedReplica) restore(f *orderedFile) {
	data, written, err := f.read()
	switch {
	case err == nil:
		r.contact.Store(&Contact{HasLeader: true, CurrentAt: written})
		r.replace(data)
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errOtherHistory):
		r.log.Warn("ignoring the file of the ordered replica, and copying the keyspace from a server instead", "err", err)
	}
}

// persist keeps f up to date with the replica's data until ctx is done. It reads the data
// like a watch, so a slow disk never delays the replica.
func (r *orderedReplica) persist(ctx context.Context, f *orderedFile) {
	for ctx.Err() == nil {
		data := r.data.Load()
		err := strong.ErrDeclined
		if data != nil {
			err = f.write(ctx, data)
		}
		switch {
		case err == nil || ctx.Err() != nil:
		case errors.Is(err, strong.ErrDeclined): // there is no usable data
			if data == nil {
				_ = os.Remove(f.path) // it may hold changes that the servers have lost; if it stays, the next write replaces it
			}
			select {
			case <-r.changed:
			case <-ctx.Done():
			}
		default:
			r.log.Warn("cannot save the ordered replica; after a restart, it will be out of date until a server is reachable", "err", err)
			_ = wait.Sleep(ctx, writeRetryDelay) // the loop checks ctx
		}
	}
}

// read returns the last complete state in the file, and when that state was current.
func (f *orderedFile) read() (data *strong.Follower, written time.Time, err error) {
	in, err := os.Open(f.path)
	if err != nil {
		return nil, written, err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return nil, written, err
	}
	frames := bufio.NewReader(in)
	if header, _ := frames.ReadSlice('\n'); string(header) != f.header() {
		return nil, written, errOtherHistory
	}
	for more := true; more; {
		reply, err := readFrame(frames, info.Size())
		if err == nil && len(reply.Txn.Results) != 1 {
			err = errors.New("a frame is not a page of keys")
		}
		if err != nil {
			return nil, written, fmt.Errorf("read the keys in %s: %w", f.path, err)
		}
		if data == nil {
			data = strong.NewFollower(reply.Revision, f.level)
		}
		data.Load(reply.Txn.Results[0].Entries)
		more = reply.Txn.Results[0].More
	}
	for {
		reply, err := readFrame(frames, info.Size())
		if err != nil { // the end of the file, or an append that a crash interrupted
			return data, info.ModTime(), nil
		}
		if err := data.Apply(&reply); err != nil {
			return nil, written, fmt.Errorf("read the changes in %s: %w", f.path, err)
		}
	}
}

func (f *orderedFile) header() string { return headerPrefix + f.history + "\n" }

// write replaces the file with the contents of data, and then appends each change. It
// returns nil when the file should be written again: when the appended changes have
// outgrown the rest, or when data no longer has the next changes.
func (f *orderedFile) write(ctx context.Context, data *strong.Follower) error {
	currentAt := f.currentAt()
	revision, size, err := f.rewrite(ctx, data, currentAt)
	if err != nil {
		return err
	}
	out, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer out.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	f.stopAppending.Store(&stop)
	for appended := 0; appended < max(size, minRewrite); {
		// Once ctx is done, the calls return what has already arrived, so that a node
		// that shuts down saves everything.
		poll := &client.StrongCall{Kind: client.CallEvents, Range: &allKeys, Revision: revision + 1, Wait: pollWait.Milliseconds()}
		reply, err := client.WholeEvents(poll, func(c *client.StrongCall) (client.StrongReply, error) { return data.Call(ctx, c) })
		if err != nil || reply.Compacted != 0 {
			return nil
		}
		if reply.Revision == revision {
			continue
		}
		n, err := writeFrame(out, &reply)
		if err != nil {
			return err
		}
		revision, appended = reply.Revision, appended+n
		latest := f.currentAt()
		if data.Revision() == revision { // otherwise latest may refer to changes that the file lacks
			currentAt = latest
		}
		if err := os.Chtimes(f.path, time.Time{}, currentAt); err != nil {
			return err
		}
	}
	return nil
}

// rewrite atomically replaces the file with the contents of data, which were current at the
// given time. It returns their revision and the file's size.
func (f *orderedFile) rewrite(ctx context.Context, data *strong.Follower, currentAt time.Time) (revision uint64, size int, err error) {
	if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
		return 0, 0, err
	}
	temp := f.path + tempSuffix
	out, err := os.OpenFile(temp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return 0, 0, err
	}
	defer os.Remove(temp) // fails after the rename
	defer out.Close()
	frames := bufio.NewWriter(out)
	size, _ = frames.WriteString(f.header()) // Flush reports the error
	oldest := uint64(math.MaxUint64)
	for reply, err := range data.Dump() {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return 0, 0, err
		}
		n, err := writeFrame(frames, &reply)
		if err != nil {
			return 0, 0, err
		}
		oldest, revision, size = min(oldest, reply.Revision), reply.Revision, size+n
	}
	if err := errors.Join(frames.Flush(), os.Chtimes(temp, time.Time{}, currentAt), durable.SyncFile(out), out.Close()); err != nil {
		return 0, 0, err
	}
	if err := os.Rename(temp, f.path); err != nil {
		return 0, 0, err
	}
	if err := durable.SyncDir(filepath.Dir(f.path)); err != nil {
		return 0, 0, err
	}
	f.oldest.Store(&oldest)
	return revision, size, nil
}

func writeFrame(w io.Writer, reply *client.StrongReply) (int, error) {
	frame, err := reply.AppendBinary(make([]byte, frameHeaderSize, 512))
	if err != nil {
		return 0, err
	}
	payload := frame[frameHeaderSize:]
	binary.BigEndian.PutUint64(frame, uint64(len(payload)))
	binary.BigEndian.PutUint32(frame[8:], crc32.Checksum(payload, castagnoli))
	return w.Write(frame)
}

var errDamaged = errors.New("a frame is damaged")

// readFrame reads the next frame of a file that has the given size.
func readFrame(r io.Reader, fileSize int64) (reply client.StrongReply, err error) {
	var header [frameHeaderSize]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return reply, err
	}
	length := binary.BigEndian.Uint64(header[:])
	if length > uint64(fileSize) {
		return reply, errDamaged
	}
	payload := make([]byte, length)
	if _, err := io.ReadFull(r, payload); err != nil {
		return reply, err
	}
	if crc32.Checksum(payload, castagnoli) != binary.BigEndian.Uint32(header[8:]) {
		return reply, errDamaged
	}
	err = reply.UnmarshalBinary(payload)
	return reply, err
}

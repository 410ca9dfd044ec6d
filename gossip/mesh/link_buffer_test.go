package mesh

import (
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"time"
)

// A recordingConn counts its writes, and returns their bytes to its reader.
type recordingConn struct {
	net.Conn
	data   bytes.Buffer
	writes int
}

func (c *recordingConn) Write(b []byte) (int, error)    { c.writes++; return c.data.Write(b) }
func (c *recordingConn) Read(b []byte) (int, error)     { return c.data.Read(b) }
func (*recordingConn) SetReadDeadline(time.Time) error  { return nil }
func (*recordingConn) SetWriteDeadline(time.Time) error { return nil }
func (*recordingConn) Close() error                     { return nil }

func TestBufferedFramesShareWritesAndKeepTheirOrder(t *testing.T) {
	conn := new(recordingConn)
	l := newLink(conn, Member{}, Timings{})
	var frames [][]byte
	for i := range 200 {
		size := 30
		if i == 150 {
			size = writeChunk + 1
		}
		frames = append(frames, bytes.Repeat([]byte{byte(i)}, size))
		if err := l.BufferFrame(frames[i]); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 { // the second call has nothing to write
		if err := l.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	if conn.writes != 4 { // a full buffer, two parts of the large frame, and the rest
		t.Errorf("%d frames took %d writes, want 4", len(frames), conn.writes)
	}
	for i, want := range frames {
		if got, err := l.ReadFrame(nil); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("frame %d: got %d bytes, %v", i, len(got), err)
		}
	}
}

func TestQueuedFramesShareWritesAndKeepTheirOrder(t *testing.T) {
	conn := new(recordingConn)
	l := newLink(conn, Member{}, Timings{})
	var got, want [][]byte
	l.onControlFrame = func(_ byte, payload []byte) error { got = append(got, payload); return nil }
	for i := range 50 {
		want = append(want, bytes.Repeat([]byte{byte(i)}, 100))
		l.enqueue(framePacket, want[i])
	}
	for len(l.queue) > 0 {
		l.writeQueued(<-l.queue)
	}
	if conn.writes != 2 { // a full buffer, and the rest
		t.Errorf("%d frames took %d writes, want 2", len(want), conn.writes)
	}
	if _, err := l.ReadFrame(nil); !errors.Is(err, io.EOF) || !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("got %d frames and then %v, want the %d queued frames in order", len(got), err, len(want))
	}
}

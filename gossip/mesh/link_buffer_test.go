package mesh

import (
	"bytes"
	"net"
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

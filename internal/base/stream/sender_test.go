package stream

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tcptest"
)

var errClosed = errors.New("closed by the test")

// frameOf returns an appendFrame function for a frame of n zero bytes.
func frameOf(n int) func([]byte) []byte {
	return func(b []byte) []byte { return append(b, make([]byte, n)...) }
}

// Frames from concurrent goroutines arrive intact, exactly once and in per-goroutine
// order, whether they are written inline or by Run.
func TestFramesArriveInOrder(t *testing.T) {
	const senders, each = 8, 2000
	a, b := tcptest.Pair(t)
	s := NewSender()
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := s.Run(a, time.Minute); err != errClosed {
			t.Errorf("Run: got %v, want %v", err, errClosed)
		}
		a.Close()
	})
	var sending sync.WaitGroup
	for sender := range uint32(senders) {
		sending.Go(func() {
			for i := range uint32(each) {
				n, err := s.Send(t.Context(), i%3 == 0, func(b []byte) []byte {
					return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, sender), i)
				})
				if n != 8 || err != nil {
					t.Errorf("Send: got %d, %v, want 8", n, err)
				}
			}
		})
	}
	wg.Go(func() {
		sending.Wait()
		s.Flush(t.Context())
		s.Close(errClosed)
	})
	got, err := io.ReadAll(b)
	if err != nil || len(got) != 8*senders*each {
		t.Fatalf("got %d bytes, %v, want %d", len(got), err, 8*senders*each)
	}
	var next [senders]uint32
	for ; len(got) > 0; got = got[8:] {
		sender, i := binary.BigEndian.Uint32(got), binary.BigEndian.Uint32(got[4:])
		if i != next[sender] {
			t.Fatalf("sender %d: got frame %d, want %d", sender, i, next[sender])
		}
		next[sender]++
	}
	wg.Wait()
}

// Send blocks while the queue is full. A Send whose context expires meanwhile queues
// nothing.
func TestSendBlocksWhenFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		s := NewSender()
		if _, err := s.Send(t.Context(), false, frameOf(maxQueued+5)); err != nil {
			t.Fatal(err)
		}
		if s.TrySend(frameOf(1)) {
			t.Error("TrySend with a full queue: got true, want false")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.Send(ctx, false, frameOf(1)); err != context.DeadlineExceeded {
			t.Errorf("Send with a full queue: got %v, want %v", err, context.DeadlineExceeded)
		}
		sent := make(chan error, 1)
		go func() {
			_, err := s.Send(t.Context(), false, frameOf(3))
			sent <- err
		}()
		synctest.Wait()
		if len(sent) > 0 {
			t.Errorf("Send with a full queue: got %v, want it to block", <-sent)
		}
		go s.Run(a, time.Minute)
		if n, err := io.ReadFull(b, make([]byte, maxQueued+5+3)); err != nil {
			t.Errorf("got %d bytes, %v, want %d", n, err, maxQueued+5+3)
		}
		if err := <-sent; err != nil {
			t.Errorf("Send after the queue drained: got %v, want no error", err)
		}
		s.Close(errClosed)
	})
}

// Flush waits for the frames queued before the call, but not for later ones.
func TestFlushIgnoresLaterFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		s := NewSender()
		s.Flush(t.Context()) // nothing is queued
		s.TrySend(frameOf(4))
		go s.Run(a, time.Minute)
		flushed := make(chan struct{})
		go func() {
			s.Flush(t.Context())
			close(flushed)
		}()
		synctest.Wait() // Run writes the 4 bytes
		s.TrySend(frameOf(4))
		select {
		case <-flushed:
			t.Error("Flush returned before anything was read")
		default:
		}
		if _, err := io.ReadFull(b, make([]byte, 4)); err != nil {
			t.Fatal(err)
		}
		<-flushed
		s.Close(errClosed)
		s.Flush(t.Context()) // returns immediately after Close
		b.Close()
	})
}

// Close makes blocked senders and Run return the first error. Run also returns if the
// peer stops reading.
func TestCloseAndTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSender()
		s.TrySend(frameOf(maxQueued))
		ended := make(chan error, 1)
		go func() {
			_, err := s.Send(t.Context(), false, frameOf(1))
			ended <- err
		}()
		synctest.Wait()
		s.Close(errClosed)
		s.Close(io.EOF)
		if err := <-ended; err != errClosed {
			t.Errorf("Send: got %v, want %v", err, errClosed)
		}
		if s.TrySend(frameOf(1)) {
			t.Error("TrySend: got true after Close, want false")
		}
		a, _ := net.Pipe()
		if err := s.Run(a, time.Minute); err != errClosed {
			t.Errorf("Run: got %v, want %v", err, errClosed)
		}

		slow := NewSender()
		slow.TrySend(frameOf(1))
		var timeout net.Error
		if err := slow.Run(a, time.Minute); !errors.As(err, &timeout) || !timeout.Timeout() {
			t.Errorf("Run: got %v, want a timeout", err)
		}
	})
}

// A frame can be modified until a writer takes it. Positions keep increasing across
// writes.
func TestUnsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		s := NewSender()
		if got := s.Unsent(0); got != nil {
			t.Errorf("position 0: got %q, want none", got)
		}
		for _, text := range []string{"one", "two"} {
			s.Lock()
			at := s.Next()
			s.Append(func(b []byte) []byte { return append(b, text...) })
			copy(s.Unsent(at), "T")
			s.Unlock()
			if at == 1 {
				go s.Run(a, time.Minute)
			}
			s.TrySend(frameOf(0)) // wakes Run
			want, got := "T"+text[1:], make([]byte, 3)
			if _, err := io.ReadFull(b, got); err != nil || string(got) != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
			s.Lock()
			if left := s.Unsent(at); left != nil {
				t.Errorf("after the write: got %q, want none", left)
			}
			s.Unlock()
		}
		s.Close(errClosed)
	})
}

func TestBody(t *testing.T) {
	text := bytes.Repeat([]byte("0123456789"), 30_000)
	for _, n := range []int{0, 1, 10, firstRead, firstRead + 1, len(text)} {
		got, err := Body(bytes.NewReader(text), make([]byte, 3, 10), n)
		if err != nil || !bytes.Equal(got, text[:n]) {
			t.Errorf("%d bytes: got %d, %v", n, len(got), err)
		}
	}
	if _, err := Body(bytes.NewReader(text), nil, len(text)+1); err != io.ErrUnexpectedEOF {
		t.Errorf("truncated body: got %v, want %v", err, io.ErrUnexpectedEOF)
	}
}

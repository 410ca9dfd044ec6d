package calls_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// callScripted makes one call to a fake server that completes the handshake and then
// runs script.
func callScripted(t *testing.T, script func(conn net.Conn)) (answer []byte, err error) {
	network := testnet.New(1)
	ln, err := network.Host("b").Listen()
	if err != nil {
		t.Fatal(err)
	}
	var server sync.WaitGroup
	defer server.Wait()
	server.Go(func() {
		conn, err := ln.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		server.Go(func() { _, _ = io.Copy(io.Discard, conn) })
		_, _ = io.WriteString(conn, "\x02\x00")
		time.Sleep(time.Millisecond) // let the client send its request
		script(conn)
	})
	client := calls.NewClient(network.Host("a").Dial, nil)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return client.Call(ctx, "b", "g", 1, nil)
}

// A corrupted length makes the reader take the following frames for the body of a
// huge one. Their bytes must not keep the connection alive.
func TestCorruptLengthEndsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := callScripted(t, func(conn net.Conn) {
			pong := withChecksum("\x00\x00\x00\x09\x08\x00\x00\x00\x00\x00\x00\x00\x00")
			for next := "\x00\x40" + pong[2:]; ; next = pong {
				if _, err := io.WriteString(conn, next); err != nil {
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
		wantErr(t, err, calls.ErrLost, calls.ErrSilent)
	})
}

func TestLargeAnswerOnSlowLink(t *testing.T) {
	const size, bytesPerSecond = 500_000, 10_000
	synctest.Test(t, func(t *testing.T) {
		answer, err := callScripted(t, func(conn net.Conn) {
			head := string(binary.BigEndian.AppendUint32(nil, 9+size)) + "\x03\x00\x00\x00\x00\x00\x00\x00\x01"
			for rest := withChecksum(head + string(make([]byte, size))); rest != ""; time.Sleep(time.Second) {
				n, err := io.WriteString(conn, rest[:min(len(rest), bytesPerSecond)])
				if err != nil {
					return
				}
				rest = rest[n:]
			}
		})
		if err != nil || len(answer) != size {
			t.Errorf("got %d bytes, %v; want %d", len(answer), err, size)
		}
	})
}

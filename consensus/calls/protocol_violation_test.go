package calls_test

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// violations lists protocol violations that a peer may send after a valid handshake.
var violations = map[string]struct {
	bytes string
	// client and server are true if that end must reject the bytes.
	client bool
	server bool
}{
	"length":               {"\xff\xff\xff\xff", true, true},
	"type":                 {withChecksum("\x00\x00\x00\x09\x09\x00\x00\x00\x00\x00\x00\x00\x01"), true, true},
	"checksum":             {"\x00\x00\x00\x09\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00", true, true},
	"unsolicited answer":   {withChecksum("\x00\x00\x00\x09\x03\x00\x00\x00\x00\x00\x00\x00\x09"), true, true},
	"cancel":               {withChecksum("\x00\x00\x00\x09\x02\x00\x00\x00\x00\x00\x00\x00\x09"), true, false},
	"repeated call number": {strings.Repeat(withChecksum("\x00\x00\x00\x13\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00"), 2), true, true},
}

// withChecksum returns frame followed by its checksum.
func withChecksum(frame string) string {
	return string(binary.BigEndian.AppendUint32([]byte(frame), crc32.Checksum([]byte(frame), crc32.MakeTable(crc32.Castagnoli))))
}

func TestServerRejectsProtocolViolations(t *testing.T) {
	for name, h := range violations {
		if !h.server {
			continue
		}
		t.Run(name, func(t *testing.T) {
			run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
				conn, err := r.net.Host("a").Dial(t.Context(), "b")
				if err != nil {
					t.Fatal(err)
				}
				if _, err := conn.Write([]byte("\x02\x00" + h.bytes)); err != nil {
					t.Fatal(err)
				}
				wantErr(t, <-r.ended, calls.ErrMalformed)
				if n := r.server.Stats.Malformed.Load(); n != 1 {
					t.Errorf("Stats.Malformed = %d, want 1", n)
				}
				if err := conn.Close(); err != nil {
					t.Error(err)
				}
			})
		})
	}
	run(t, echo, nil, nil, func(t *testing.T, r *fixture) {
		conn, err := r.net.Host("a").Dial(t.Context(), "b")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write([]byte("\x01\x00")); err != nil {
			t.Fatal(err)
		}
		wantErr(t, <-r.ended, calls.ErrVersion)
		answer := make([]byte, 2)
		if _, err := io.ReadFull(conn, answer); err != nil || answer[0] != 2 {
			t.Errorf("got %v, %v: the client must learn the version", answer, err)
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestClientRejectsProtocolViolations(t *testing.T) {
	for name, h := range violations {
		if !h.client {
			continue
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := testnet.New(1)
				ln, err := n.Host("b").Listen()
				if err != nil {
					t.Fatal(err)
				}
				client := calls.NewClient(n.Host("a").Dial, nil)
				var wg sync.WaitGroup
				wg.Go(func() {
					conn, err := ln.Accept()
					if err != nil {
						t.Error(err)
						return
					}
					if _, err := conn.Write([]byte("\x02\x00")); err != nil {
						t.Error(err)
					}
					// Read the handshake and the request, so that the client takes the
					// next bytes as the response.
					if _, err := io.ReadFull(conn, make([]byte, 2+23+2+4)); err != nil {
						t.Error(err)
					}
					if _, err := conn.Write([]byte(h.bytes)); err != nil {
						t.Error(err)
					}
					_, _ = io.Copy(io.Discard, conn)
					_ = conn.Close()
				})
				_, err = client.Call(t.Context(), "b", "g", 1, []byte("x"))
				wantErr(t, err, calls.ErrLost, calls.ErrMalformed)
				wg.Wait()
				if n := client.Stats.Malformed.Load(); n != 1 {
					t.Errorf("Stats.Malformed = %d, want 1", n)
				}
				if err := client.Close(); err != nil {
					t.Error(err)
				}
				_ = ln.Close()
			})
		})
	}
}

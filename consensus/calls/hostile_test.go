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
	"github.com/meshkv/meshkv/internal/testnet"
)

// hostile are things that an end must not say, after a good greeting.
var hostile = map[string]struct {
	bytes  string
	client bool // the one who hears it
	server bool
}{
	"length":          {"\xff\xff\xff\xff", true, true},
	"type":            {sealed("\x00\x00\x00\x09\x09\x00\x00\x00\x00\x00\x00\x00\x01"), true, true},
	"checksum":        {"\x00\x00\x00\x09\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00", true, true},
	"unasked answer":  {sealed("\x00\x00\x00\x09\x03\x00\x00\x00\x00\x00\x00\x00\x09"), true, true},
	"cancel":          {sealed("\x00\x00\x00\x09\x02\x00\x00\x00\x00\x00\x00\x00\x09"), true, false},
	"number of calls": {strings.Repeat(sealed("\x00\x00\x00\x13\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00"), 2), true, true},
}

// sealed is a frame with its checksum.
func sealed(frame string) string {
	return string(binary.BigEndian.AppendUint32([]byte(frame), crc32.Checksum([]byte(frame), crc32.MakeTable(crc32.Castagnoli))))
}

func TestHostileClient(t *testing.T) {
	for name, h := range hostile {
		if !h.server {
			continue
		}
		t.Run(name, func(t *testing.T) {
			run(t, echo, nil, nil, func(t *testing.T, r *rig) {
				conn, err := r.net.Host("a").Dial(t.Context(), "b")
				if err != nil {
					t.Fatal(err)
				}
				if _, err := conn.Write([]byte("\x02\x00" + h.bytes)); err != nil {
					t.Fatal(err)
				}
				wantErr(t, <-r.ended, calls.ErrMalformed)
				if n := r.server.Stats.Malformed.Load(); n != 1 {
					t.Errorf("%d were counted", n)
				}
				if err := conn.Close(); err != nil {
					t.Error(err)
				}
			})
		})
	}
	run(t, echo, nil, nil, func(t *testing.T, r *rig) {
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

func TestHostileServer(t *testing.T) {
	for name, h := range hostile {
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
					// The greeting and the request were read: what follows is an answer.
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
					t.Errorf("%d were counted", n)
				}
				if err := client.Close(); err != nil {
					t.Error(err)
				}
				_ = ln.Close()
			})
		})
	}
}

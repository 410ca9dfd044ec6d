package detour

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const timeout = 5 * time.Second

// serve returns a connection whose other end is passed to handle in a new goroutine.
func serve(t *testing.T, handle func(net.Conn)) net.Conn {
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close() })
	go handle(far)
	return near
}

func echo(conn net.Conn) {
	defer conn.Close()
	io.Copy(conn, conn)
}

// checkEcho checks that conn is a detour that leads to echo, and closes it.
func checkEcho(t *testing.T, conn net.Conn, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * timeout) // no deadline may remain
	got := make([]byte, 5)
	conn.Write([]byte("hello"))
	if _, err := io.ReadFull(conn.(*Conn), got); err != nil || string(got) != "hello" {
		t.Errorf("read %q, %v", got, err)
	}
	conn.Close()
	synctest.Wait()
}

func checkCounts(t *testing.T, c *Copier, wantStreams, wantBytes int64) {
	t.Helper()
	if streams, bytes := c.Counts(); streams != wantStreams || bytes != wantBytes {
		t.Errorf("passed on %d streams and %d bytes, want %d and %d", streams, bytes, wantStreams, wantBytes)
	}
}

func meet(t *testing.T, r *Rendezvous) net.Conn {
	return serve(t, func(conn net.Conn) { r.Serve(t.Context(), conn, timeout) })
}

// lossyTarget returns an invitation to a target that misses the first request, and then echoes at r.
func lossyTarget(t *testing.T, r *Rendezvous) Invitation {
	requests := 0
	return Invitation{Target: "h", Send: func(req Request) error {
		requests++
		if requests == 2 {
			go func() {
				if conn, err := Answer(t.Context(), meet(t, r), req, timeout); err == nil {
					echo(conn)
				}
			}()
		}
		return nil
	}}
}

func TestReverseDialToInitiator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRendezvous(new(Copier))
		conn, err := r.Invite(t.Context(), lossyTarget(t, r))
		checkEcho(t, conn, err)
		checkCounts(t, r.copier, 0, 0)
	})
}

func TestReverseDialToRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRendezvous(new(Copier))
		conn, err := InviteToRelay(t.Context(), meet(t, r), lossyTarget(t, r), timeout)
		checkEcho(t, conn, err)
		checkCounts(t, r.copier, 1, 10)
	})
}

func TestUnansweredReverseDialLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRendezvous(new(Copier))
		silent := Invitation{Target: "h", Send: func(Request) error { return nil }}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		if _, err := r.Invite(ctx, silent); !errors.Is(err, ErrNoAnswer) {
			t.Errorf("at the initiator: got %v", err)
		}
		if _, err := InviteToRelay(t.Context(), meet(t, r), silent, 2*timeout); !errors.Is(err, ErrNoAnswer) {
			t.Errorf("at a relay: got %v", err)
		}
		if _, err := meet(t, r).Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("without a token: got %v", err)
		}
		if len(r.waiting) > 0 {
			t.Errorf("%d tokens are left", len(r.waiting))
		}
	})
}

func TestInboxLimits(t *testing.T) {
	in := NewInbox()
	for i := range uint64(2 * maxReverseDials) {
		r := Request{Token: i}
		in.Add(r)
		if first, second := in.TryStart(r), in.TryStart(r); first != (i < maxReverseDials) || second {
			t.Fatalf("request %d started: %v, and again: %v", i, first, second)
		}
	}
	if got := len(in.Requests()); got != maxReverseDials {
		t.Errorf("%d requests are queued, want %d", got, maxReverseDials)
	}
	in.Finish(Request{})
	if !in.TryStart(Request{}) {
		t.Error("a finished request still holds its slot")
	}
}

// through opens a stream to member 7 through a chain of gateways.
func through(t *testing.T, chain []*Copier, maxHops byte) (net.Conn, byte, error) {
	connect := func(_ context.Context, id uint64, maxHops byte) (net.Conn, error) {
		switch {
		case id != 7, len(chain) > 1 && maxHops == 0:
			return nil, errors.New("no route")
		case len(chain) > 1:
			conn, _, err := through(t, chain[1:], maxHops)
			return conn, err
		}
		return serve(t, echo), nil
	}
	conn := serve(t, func(conn net.Conn) { chain[0].ServeGateway(t.Context(), conn, connect) })
	return ThroughGateway(t.Context(), conn, 7, maxHops)
}

func TestGatewayChains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, want := range []byte{1, 2} {
			chain := []*Copier{{}, {}}[:want]
			conn, hops, err := through(t, chain, 2)
			checkEcho(t, conn, err)
			checkCounts(t, chain[0], 1, 10)
			if hops != want {
				t.Errorf("%d hops, want %d", hops, want)
			}
		}
		if _, _, err := through(t, []*Copier{{}, {}, {}}, 200); !errors.Is(err, ErrGateway) {
			t.Errorf("three gateways: got %v, want ErrGateway", err)
		}
	})
}

func TestDialingSeveralGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Gateway i answers after i seconds, and the first one fails. The bubble reports a stream that stays open.
		dial := func(_ context.Context, i int) (net.Conn, byte, error) {
			time.Sleep(time.Duration(i) * time.Second)
			if i == 0 {
				return nil, 0, ErrGateway
			}
			near, far := net.Pipe()
			go echo(far)
			return &Conn{near}, byte(i), nil
		}
		if got := CountHops(t.Context(), 3, dial); !slices.Equal(got, []byte{0, 1, 2}) {
			t.Errorf("hops: %v", got)
		}
		reports := make(map[int]bool)
		conn, err := DialFirst(t.Context(), 3, dial, func(i int, reached bool) { reports[i] = reached })
		checkEcho(t, conn, err)
		if len(reports) != 2 || reports[0] || !reports[1] {
			t.Errorf("reports: %v", reports)
		}
	})
}

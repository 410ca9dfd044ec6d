package testnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// connectedHosts returns two hosts and the ends of a stream between them.
func connectedHosts(t *testing.T) (a, b *testnet.Host, atA, atB net.Conn) {
	t.Helper()
	network := testnet.New(1)
	a, b = network.Host("a"), network.Host("b")
	l, err := b.Listen()
	if err != nil {
		t.Fatal(err)
	}
	if atA, err = a.Dial(t.Context(), "b"); err != nil {
		t.Fatal(err)
	}
	if atB, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return a, b, atA, atB
}

func expectRead(t *testing.T, c net.Conn, want error) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := c.Read(make([]byte, 8)); !errors.Is(err, want) {
		t.Errorf("read: got %v, want %v", err, want)
	}
}

func expectDial(t *testing.T, from, to *testnet.Host, want error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := from.DialTCP(ctx, to.Addr(7950)); !errors.Is(err, want) {
		t.Errorf("dial: got %v, want %v", err, want)
	}
}

func TestPauseHoldsStreamsAndSignals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, atB := connectedHosts(t)
		p := b.Go(func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		b.Pause()
		p.Terminate()
		atA.Write([]byte("x"))
		atB.Write([]byte("y"))
		expectRead(t, atA, os.ErrDeadlineExceeded)
		expectRead(t, atB, os.ErrDeadlineExceeded)
		expectDial(t, a, b, nil)
		expectDial(t, b, a, context.DeadlineExceeded)
		select {
		case <-p.Done():
			t.Error("the paused process has handled a signal")
		default:
		}

		b.Resume()
		expectRead(t, atA, nil)
		expectRead(t, atB, nil)
		if err := p.Wait(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the result of the function", err)
		}
	})
}

func TestKillDiscardsWritesOfPausedHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b, atA, atB := connectedHosts(t)
		b.Pause()
		atB.Write([]byte("y"))
		b.Kill()
		expectRead(t, atA, io.EOF)
	})
}

func TestSuccessorTakesOverUnpluggedAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, _ := connectedHosts(t)
		b.Unplug()
		b.Kill()
		expectRead(t, atA, os.ErrDeadlineExceeded)
		expectDial(t, a, b, context.DeadlineExceeded)

		next := b.Successor("b")
		expectDial(t, a, b, syscall.ECONNREFUSED)
		if _, err := next.Listen(); err != nil {
			t.Fatal(err)
		}
		expectDial(t, a, b, nil)
		expectDial(t, b, a, syscall.ENETDOWN)
	})
}

func TestServiceLagsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := testnet.New(1)
		a, b, s := network.Host("a"), network.Host("b"), network.Service("app")
		expect := func(want ...netip.Addr) {
			t.Helper()
			got, err := a.LookupNetIP(t.Context(), "ip", "app")
			if !slices.Equal(got, want) || (err != nil) != (len(want) == 0) {
				t.Errorf("got %v, %v, want %v", got, err, want)
			}
		}
		expect()
		s.Add(a)
		s.SetLag(time.Second)
		s.Add(b)
		s.SetLag(0)
		s.Remove(a)
		expect(a.IP())
		time.Sleep(time.Second)
		expect(b.IP())

		s.Add(b.Successor("c"))
		expect(b.IP())
		s.Remove(b)
		expect(b.IP())
	})
}

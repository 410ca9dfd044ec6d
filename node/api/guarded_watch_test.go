package api

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust/vault"
)

// A closingWatch tells that it was closed.
type closingWatch struct {
	client.Watch
	closed chan struct{}
}

func (w closingWatch) Close() error {
	select {
	case w.closed <- struct{}{}:
	default:
	}
	return nil
}

// A watch ends whose client lost its right between the check and the opening.
func TestWatchOpenedWithoutItsRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, err := vault.Begin("", "s1", netip.Addr{}, time.Now)
		if err != nil {
			t.Fatal(err)
		}
		g := NewServer(nil, Options{Security: v}).as(&visitor{vault: v, via: viaToken}).guard
		inner := closingWatch{closed: make(chan struct{}, 1)}
		ctx, end := context.WithCancel(t.Context())
		w := &guardedWatch{Watch: inner, end: end}
		w.guarding.Go(func() { w.guard(ctx, g, client.Call{Op: client.OpWatch, Keyspace: "k"}) })
		select {
		case <-inner.closed:
		case <-time.After(30 * time.Second):
			t.Error("the watch goes on")
		}
		w.Close()
	})
}

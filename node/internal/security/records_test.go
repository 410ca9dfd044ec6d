package security

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// newTestManager returns the Manager of the first server of a new cluster.
func newTestManager() *Manager {
	return NewManager(&Credentials{vault: must(vault.Begin("", "a", netip.Addr{}, time.Now))}, Cluster{})
}

// exchangeWith returns an exchange with the plain member name, and the channel that it notifies.
func exchangeWith(m *Manager, name string) (*RecordExchange, <-chan struct{}) {
	woken := make(chan struct{}, 1)
	peer := trust.Peer{ID: trust.ID{Cluster: m.vault.ID().Cluster, Kind: trust.Member, Name: name}}
	return m.newExchange(peer, nil, func() { wait.Notify(woken) }), woken
}

func revoke(v *vault.Vault, name string) {
	must(v.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Revoke(a, trust.AboutNode, name, v.Now())
	}))
}

// Between its revocation and the end of its link, a peer must not receive the revocation
// record, which contains the new packet secret.
func TestRevokedNodeGetsNoSecret(t *testing.T) {
	m := newTestManager()
	b, _ := exchangeWith(m, "b")
	c, _ := exchangeWith(m, "c")
	revoke(m.vault, "b")
	sent := func(x *RecordExchange) (kinds []byte, err error) {
		err = x.send(func(frame []byte) error {
			kinds = append(kinds, frame[1])
			return nil
		})
		return kinds, err
	}
	if kinds, err := sent(b); !errors.Is(err, trust.ErrRevoked) || len(kinds) > 0 {
		t.Errorf("to the revoked node: got frames %v, %v, want ErrRevoked", kinds, err)
	}
	if kinds, err := sent(c); err != nil || !slices.Equal(kinds, []byte{frameDigest, frameRecords}) {
		t.Errorf("to another node: got frames %v, %v, want the digest and the new record", kinds, err)
	}
	if kinds, err := sent(c); err != nil || len(kinds) > 0 {
		t.Errorf("second send: got frames %v, %v, want none", kinds, err)
	}
}

// Records that do not fit in one frame are split, and sending stops at the first write error.
func TestRecordsAreSentFrameByFrame(t *testing.T) {
	m := newTestManager()
	records := 0
	for size := 0; size < 3*peers.MaxFrame; records++ {
		r := must(m.vault.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
			grant := trust.Grant{Right: trust.Read, Keyspace: "net", Prefix: strings.Repeat("x", 1000)}
			return s.Change(a, trust.Statement{About: trust.AboutClient, Name: fmt.Sprint("c", records), Grants: trust.Grants{grant}}, m.vault.Now())
		}))
		size += len(r.AppendBinary(nil))
	}
	x, _ := exchangeWith(m, "b")
	x.queued = outgoing{missing: true}
	broken, frames := errors.New("link broken"), 0
	if err := x.send(func(frame []byte) error {
		if frames++; len(frame) > peers.MaxFrame+trust.MaxRecordBytes+8 {
			t.Errorf("frame of %d bytes is too large", len(frame))
		}
		return broken
	}); err != broken || frames != 1 {
		t.Errorf("got %v after %d frames, want %v after 1", err, frames, broken)
	}
}

// A record that is created while the exchanges are being woken for the previous one is pushed
// at once, and does not wait for the next anti-entropy round.
func TestNoRecordIsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newTestManager()
		first, woken := exchangeWith(m, "1")
		second, _ := exchangeWith(m, "2")
		first.dequeue()
		second.dequeue()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go m.replicateRecords(ctx)
		synctest.Wait()

		second.mu.Lock() // blocks replicateRecords after it has woken the first exchange
		revoke(m.vault, "x")
		<-woken
		revoke(m.vault, "y")
		second.mu.Unlock()
		<-woken
		if first.dequeue().digest {
			t.Error("the second record was not pushed until the next anti-entropy round")
		}
	})
}

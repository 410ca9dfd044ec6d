package keyspace

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// A peer confirms a claim only once it has the claim, and has no write that the successor lacks.
func TestQuotaSuccessorConfirms(t *testing.T) {
	const dead = crdt.Inc(7 << 22)
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		successor := QuotaSuccessor{p.a}
		// deliver gives k a cell of the dead incarnation, as an interrupted anti-entropy round would.
		deliver := func(k *Keyspace) {
			k.drive(p.now, func() {
				k.rep.Replica().Provide(&crdt.Cell{Key: "seats", Path: "r", Kind: crdt.KindBounded, Dot: crdt.Dot{Inc: dead, Seq: 2}})
			})
		}
		check := func(when string, claims crdt.Dots, want bool) {
			t.Helper()
			ack, err := p.b.HandoffAck(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := successor.Confirms(ack, claims); (err == nil) != want {
				t.Errorf("%s: got %v, want confirmed = %v", when, err, want)
			}
		}
		if _, err := client.BoundedOf(p.a, "seats").Create(t.Context(), 0, 10); err != nil {
			t.Fatal(err)
		}
		claims := successor.Claim(p.now)
		check("before the peer has the claims", claims, false)
		p.run(time.Second)
		check("in sync", claims, true)

		if _, err := client.BoundedOf(p.b, "seats").Add(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		check("before the successor has the peer's write", claims, false)
		p.run(time.Second)
		check("in sync again", claims, true)

		ack, _ := p.b.HandoffAck(t.Context())
		if successor.Confirms(ack[:len(ack)-1], claims) == nil {
			t.Error("an acknowledgement of version 0.5 confirms the claims")
		}

		deliver(p.b)
		check("while only the peer has a provisional cell", claims, false)
		deliver(p.a)
		check("once the successor has the provisional cell", claims, true)
	})
}

func TestQuotaSuccessorCountsBufferedOps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := causalPair(t)
		p.run(time.Second)
		put(t, p.a, "1", "v", nil)
		if _, ok := p.a.NextFrame(p.now, "b", nil, 64<<10); !ok {
			t.Fatal("no frame to drop")
		}
		put(t, p.a, "2", "v", nil)
		p.move(p.a, "b", p.b, "a")
		ack, err := p.b.HandoffAck(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if (QuotaSuccessor{p.b}).Confirms(ack, nil) == nil {
			t.Error("a replica that has not applied the buffered op is confirmed")
		}
		if err := (QuotaSuccessor{p.a}).Confirms(ack, nil); err != nil {
			t.Errorf("at the writer of the buffered op: %v", err)
		}
	})
}

package keyspace

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

const (
	benchKeyBytes   = 32
	benchValueBytes = 100
)

func benchKey(i int) string { return fmt.Sprintf("endpoint/%023d", i) }

// BenchmarkHeap measures the memory overhead per key in an idle keyspace with a million
// 32-byte keys and 100-byte values, for each way in which the keys can arrive. B/key
// counts the live objects, and span-B/key the heap pages that hold them.
func BenchmarkHeap(b *testing.B) {
	const n = 1_000_000
	for _, way := range waysToFill {
		b.Run(way.name, func(b *testing.B) {
			for b.Loop() {
				live, spans := idleHeap(func() *Keyspace { return way.fill(b, n) })
				b.ReportMetric(live/n-benchKeyBytes-benchValueBytes, "B/key")
				b.ReportMetric(spans/n-benchKeyBytes-benchValueBytes, "span-B/key")
			}
		})
	}
}

// putAll returns a keyspace with n keys.
func putAll(tb testing.TB, n int) *Keyspace {
	tb.Helper()
	k := openEmpty(testEnv())
	value := bytes.Repeat([]byte{'v'}, benchValueBytes)
	for i := range n {
		if _, err := k.Put(context.Background(), benchKey(i), value, nil); err != nil {
			tb.Fatal(err)
		}
	}
	return k
}

// storedState returns a state with n decoded cells, as the store would load it.
func storedState(tb testing.TB, n int) storage.KeyspaceState {
	tb.Helper()
	st := storage.KeyspaceState{Clock: crdt.NewClock()}
	enc, dec := crdt.NewEncoder(), crdt.NewDecoder()
	for i := range n {
		enc.Reset(enc.Bytes()[:0])
		enc.Cell(&crdt.Cell{
			Key: benchKey(i), Value: make([]byte, benchValueBytes), Kind: crdt.KindRegister,
			HLC: crdt.HLCAt(1_700_000_000_000), Dot: crdt.Dot{Inc: testInc + 1, Seq: uint64(i) + 1},
		})
		dec.Reset(enc.Bytes())
		c, err := dec.Cell()
		if err != nil {
			tb.Fatal(err)
		}
		st.Cells = append(st.Cells, c)
	}
	st.Clock.Add(crdt.Span{Inc: testInc + 1, Lo: 1, Hi: uint64(n)})
	return st
}

func peerEnv() *Env {
	env := testEnv()
	env.Name, env.Inc, env.Self = "n2", testInc+1, "n2/2"
	env.Owners.Set(env.Inc, Owner{Name: "n2"})
	return env
}

// A pipe moves frames between two keyspaces without delay or loss, in virtual time.
type pipe struct {
	sides [2]*Keyspace
	now   time.Time
	bytes int
}

func newPipe(a, b *Keyspace) *pipe {
	return &pipe{sides: [2]*Keyspace{a, b}, now: time.Now()}
}

func (p *pipe) peer(i int) gossip.PeerID { return p.sides[1-i].env.Self }

func (p *pipe) link() {
	for i, k := range p.sides {
		k.LinkUp(p.now, p.peer(i), gossip.RoleDirect)
	}
}

// move delivers all frames that are ready.
func (p *pipe) move(tb testing.TB) {
	tb.Helper()
	var buf []byte
	for moved := true; moved; {
		moved = false
		for i, k := range p.sides {
			frame, ok := k.NextFrame(p.now, p.peer(i), buf[:0], 64<<10)
			if !ok {
				continue
			}
			moved = true
			p.bytes += len(frame)
			if err := p.sides[1-i].Step(p.now, k.env.Self, frame); err != nil {
				tb.Fatal(err)
			}
			buf = frame
		}
	}
}

// tick advances virtual time by d and ticks both sides.
func (p *pipe) tick(d time.Duration) {
	p.now = p.now.Add(d)
	for _, k := range p.sides {
		k.Tick(p.now)
	}
}

func (p *pipe) equal(tb testing.TB) bool {
	tb.Helper()
	a, errA := p.sides[0].Digest(context.Background())
	b, errB := p.sides[1].Digest(context.Background())
	if errA != nil || errB != nil {
		tb.Fatal(errA, errB)
	}
	return a == b
}

// join links the two sides and moves frames until they are equal.
func (p *pipe) join(tb testing.TB) {
	tb.Helper()
	p.link()
	for range 1000 {
		p.move(tb)
		if p.equal(tb) {
			return
		}
		p.tick(50 * time.Millisecond)
	}
	tb.Fatal("not equal after 50 s")
}

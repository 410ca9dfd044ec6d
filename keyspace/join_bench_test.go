package keyspace

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/cputime"
)

// BenchmarkJoin fills an empty replica from a peer. It measures both sides, running
// alternately without a network.
func BenchmarkJoin(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			from := putAll(b, n)
			var cpu time.Duration
			for b.Loop() {
				b.StopTimer()
				to := openEmpty(peerEnv())
				p := newPipe(from, to)
				b.StartTimer()
				began := cputime.Used()
				p.join(b)
				cpu += cputime.Used() - began
				b.StopTimer()
				from.LinkDown(p.now, to.env.Self)
				b.ReportMetric(float64(p.bytes)/float64(n), "B/key")
				b.StartTimer()
			}
			b.ReportMetric(float64(cpu.Nanoseconds())/float64(b.N)/float64(n), "cpu-ns/key")
		})
	}
}

// BenchmarkRepair measures anti-entropy between two replicas of 100,000 keys that
// differ in a few.
func BenchmarkRepair(b *testing.B) {
	for _, differing := range []int{1, 100} {
		b.Run(fmt.Sprint(differing), func(b *testing.B) {
			const n = 100_000
			from, to := putAll(b, n), openEmpty(peerEnv())
			p := newPipe(from, to)
			p.join(b)
			value := make([]byte, benchValueBytes)
			var cpu time.Duration
			for b.Loop() {
				b.StopTimer()
				p.unlink()
				for i := range differing {
					if _, err := from.Put(context.Background(), benchKey(i*997%n), value, nil); err != nil {
						b.Fatal(err)
					}
				}
				p.bytes = 0
				b.StartTimer()
				began := cputime.Used()
				p.join(b)
				cpu += cputime.Used() - began
				b.StopTimer()
				b.ReportMetric(float64(p.bytes), "B")
				b.StartTimer()
			}
			b.ReportMetric(float64(cpu.Microseconds())/float64(b.N), "cpu-us/op")
		})
	}
}

// unlink takes down the link between the two keyspaces.
func (p *pipe) unlink() {
	for i, k := range p.sides {
		k.LinkDown(p.now, p.peer(i))
	}
}

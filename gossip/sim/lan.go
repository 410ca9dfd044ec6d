package sim

import (
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
)

// A LAN models the network between the nodes, and the CPU cost of sending and
// receiving. In a [Config] without Cables, the zero value means DefaultLAN.
type LAN struct {
	// Latency is the minimum one-way delay of a packet, and Jitter the maximum random
	// addition to it.
	Latency, Jitter time.Duration
	// Bandwidth is the throughput of one connection in bytes per second. Zero means
	// unlimited.
	Bandwidth int
	// Loss is the probability that a packet is lost.
	Loss float64
	// Receive and Send are the CPU time per frame or packet, and PerKiB is the
	// additional time per KiB. Each node has one core, so it handles frames one at a
	// time.
	Receive, Send, PerKiB time.Duration
}

// DefaultLAN is a gigabit network within one site. Its CPU costs approximate those of a
// frame over TCP on the machines used for docs/benchmarks.md, where system calls and
// wake-ups cost far more than the Replicator itself.
var DefaultLAN = LAN{
	Latency: 200 * time.Microsecond, Jitter: 300 * time.Microsecond, Bandwidth: 125_000_000,
	Receive: 25 * time.Microsecond, Send: 15 * time.Microsecond, PerKiB: 5 * time.Microsecond,
}

const (
	segment = 1448                   // payload bytes in a TCP segment
	tailRTO = 200 * time.Millisecond // retransmission timeout for the last segment in flight; Linux's minimum
	maxRTO  = 10 * time.Second
)

func (n *LAN) latency(rng *rand.Rand) int64 {
	return int64(n.Latency) + rng.Int64N(int64(n.Jitter)+1)
}

func (n *LAN) cost(base time.Duration, bytes int) int64 {
	return int64(base) + int64(n.PerKiB)*int64(bytes)/1024
}

// transmitTime returns how long it takes to put the given number of bytes on the wire.
func (n *LAN) transmitTime(bytes int) int64 {
	if n.Bandwidth == 0 {
		return 0
	}
	return int64(bytes) * int64(time.Second) / int64(n.Bandwidth)
}

// lost decides at random whether a packet is lost.
func (n *LAN) lost(rng *rand.Rand) bool { return n.Loss > 0 && rng.Float64() < n.Loss }

// retransmit returns the random extra delay of a frame due to TCP retransmissions. A
// lost segment is resent after one round trip if later segments reveal the gap, and
// otherwise after a timeout with exponential backoff (RFC 6298).
func (n *LAN) retransmit(rng *rand.Rand, bytes int) (late int64) {
	if n.Loss == 0 {
		return 0
	}
	segments := (bytes + segment - 1) / segment
	for i := range segments {
		wait := int64(2*n.Latency + n.Jitter)
		if i == segments-1 {
			wait = int64(tailRTO)
		}
		total := int64(0)
		for n.lost(rng) {
			total += wait
			wait = backoff.Next(wait, int64(tailRTO), int64(maxRTO))
		}
		late = max(late, total)
	}
	return late
}

package heartbeat

import (
	"slices"
	"time"
)

const (
	// rttSamples is how many recent round-trip times a path remembers.
	rttSamples = 8
	// rttMargin is how much longer than the round-trip time a call to a distant node may
	// take.
	rttMargin = 50 * time.Millisecond
	// maxPaths limits the number of remembered nodes. At the limit all are forgotten, and
	// the next heartbeats measure the remaining nodes again.
	maxPaths = 1024
)

// A path records how heartbeats to one node have fared. The zero value describes a node
// that has not been contacted.
type path struct {
	samples [rttSamples]time.Duration // ring buffer
	count   int                       // number of samples ever taken
	failing bool                      // the last periodic call failed
}

func (p *path) observe(rtt time.Duration) {
	p.samples[p.count%rttSamples] = rtt
	p.count++
}

// roundTrip returns the lowest recent round-trip time, or 0 if there is no sample. The
// minimum measures the distance to the node, and ignores queueing and retransmissions.
func (p *path) roundTrip() time.Duration {
	return slices.Min(p.samples[:min(max(p.count, 1), rttSamples)])
}

// callTimeout returns the time limit for one call.
func (p *path) callTimeout() time.Duration { return max(timeout, p.roundTrip()+rttMargin) }

// path returns the path to node, which it creates if necessary. The caller must hold c.mu.
func (c *Coalescer) path(node string) *path {
	p := c.paths[node]
	if p == nil {
		if len(c.paths) >= maxPaths {
			clear(c.paths)
		}
		p = new(path)
		c.paths[node] = p
	}
	return p
}

// RoundTrip returns the network's round-trip time to node, or 0 if no heartbeat has
// measured it. Routine heartbeats do not wait for the disk, so the time excludes fsyncs.
func (l *Line) RoundTrip(node string) time.Duration {
	l.coalescer.mu.Lock()
	defer l.coalescer.mu.Unlock()
	return l.coalescer.path(node).roundTrip()
}

// ObserveRoundTrip reports how long a heartbeat to node took over the group's own
// transport. That is how the Coalescer learns that a node is too far away for its calls
// to finish within the default timeout.
func (l *Line) ObserveRoundTrip(node string, rtt time.Duration) {
	l.coalescer.mu.Lock()
	defer l.coalescer.mu.Unlock()
	l.coalescer.path(node).observe(rtt)
}

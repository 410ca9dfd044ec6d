// Package count has the counters behind metrics, for packages that must compile without
// Prometheus. Their zero values are ready to use, and they are safe for concurrent use.
package count

import "sync/atomic"

// A Counter counts events, or things that currently exist.
type Counter struct{ n atomic.Int64 }

// Inc adds one.
func (c *Counter) Inc() { c.n.Add(1) }

// Dec subtracts one.
func (c *Counter) Dec() { c.n.Add(-1) }

// Value returns the count, in the type of a Prometheus sample.
func (c *Counter) Value() float64 { return float64(c.n.Load()) }

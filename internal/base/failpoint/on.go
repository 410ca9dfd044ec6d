//go:build failpoints

package failpoint

import "os"

// Enabled reports whether this build includes failpoints. Use it to guard code that
// only failpoints need.
const Enabled = true

// points is the registry of this process. It is global because call sites have no
// object through which to reach it.
var points = newRegistry(Points)

// Hit marks a failpoint. It kills the process if the point is armed to do so.
func Hit(name string) { _ = points.hit(name) }

// Err is like Hit, but also returns an injected error if the point is armed with one.
func Err(name string) error { return points.hit(name) }

// Hits returns how often this process has reached a point of [Points].
func Hits(name string) uint64 { return points.points[name].hits.Load() }

// Start arms the failpoints listed in the environment and serves the control socket.
// Call it once, at the start of main.
func Start() error { return points.start(os.Getenv(envArmed), os.Getenv(envDir)) }

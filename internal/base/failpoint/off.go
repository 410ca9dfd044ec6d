//go:build !failpoints

package failpoint

// Enabled reports whether this build includes failpoints. Use it to guard code that
// only failpoints need.
const Enabled = false

// Hit marks a point at which the process can be killed. It does nothing in this build.
func Hit(string) {}

// Err marks a point at which an error can be injected. It always returns nil in this
// build.
func Err(string) error { return nil }

// Start arms the failpoints listed in the environment. It does nothing in this build.
func Start() error { return nil }

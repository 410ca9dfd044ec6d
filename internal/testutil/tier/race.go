//go:build race

package tier

// Race reports whether the race detector is on. It slows code down 5 to 20
// times and changes allocation counts.
const Race = true

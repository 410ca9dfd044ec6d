//go:build !linux

package kernel

// Open returns ErrUnsupported.
func Open() (System, error) { return nil, ErrUnsupported }

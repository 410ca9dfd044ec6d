//go:build !linux

package logstore

import "os"

// allocate does nothing on this platform. Space is allocated when the file is written.
func allocate(*os.File, int64) error { return nil }

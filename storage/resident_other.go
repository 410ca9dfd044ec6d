//go:build !linux

package storage

import bolt "go.etcd.io/bbolt"

// releaseMappedPages does nothing. The operating system reclaims the mapped pages of the
// bbolt file when it needs memory.
func releaseMappedPages(*bolt.Tx) {}

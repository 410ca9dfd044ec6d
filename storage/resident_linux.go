package storage

import (
	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// releaseMappedPages removes the pages of the bbolt file from the resident memory of the
// process. They stay in the page cache, and the kernel maps them again on the next access.
// No data can be lost, because bbolt maps the file read-only.
//
// The open transaction tx keeps bbolt from moving the mapping, which covers at least
// tx.Size bytes. The call fails only if the application has locked its memory, in which
// case the pages are meant to stay resident.
func releaseMappedPages(tx *bolt.Tx) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, tx.DB().Info().Data, uintptr(tx.Size()), unix.MADV_DONTNEED)
}

package livedir

import (
	"os"

	"golang.org/x/sys/unix"
)

// exchange atomically swaps two directory entries.
func exchange(dirA *os.File, a string, dirB *os.File, b string) error {
	return unix.RenameatxNp(int(dirA.Fd()), a, int(dirB.Fd()), b, unix.RENAME_SWAP)
}

//go:build !linux && !darwin

package livedir

import (
	"errors"
	"io/fs"
	"os"
)

var errUnsupported = errors.New("syncing a directory requires Linux or macOS")

func tryLock(*os.File) error { return errUnsupported }

func exchange(*os.File, string, *os.File, string) error { return errUnsupported }

func ownerOf(fs.FileInfo) (uid, gid int) { return -1, -1 }

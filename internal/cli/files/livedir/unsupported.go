//go:build !linux && !darwin

package livedir

import (
	"errors"
	"os"
)

var errUnsupported = errors.New("syncing a directory requires Linux or macOS")

func tryLock(*os.File) error { return errUnsupported }

func exchange(*os.File, string, *os.File, string) error { return errUnsupported }

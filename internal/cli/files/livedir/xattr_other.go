//go:build !linux

package livedir

import (
	"io/fs"
	"os"
)

// Only Linux keeps ACLs in extended attributes.

func readXattrs(*os.File) (map[string][]byte, error) { return nil, nil }

func writeXattrs(*os.File, map[string][]byte, fs.FileMode) error { return nil }

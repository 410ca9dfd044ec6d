package textfile

import (
	"bytes"
	"slices"
)

// IsCompressed reports whether start, the first 8 bytes of a file, is that of a gzip, Zstandard or xz file.
func IsCompressed(start []byte) bool {
	return slices.ContainsFunc([]string{"\x1f\x8b", "\x28\xb5\x2f\xfd", "\xfd7zXZ"}, func(magic string) bool { return bytes.HasPrefix(start, []byte(magic)) })
}

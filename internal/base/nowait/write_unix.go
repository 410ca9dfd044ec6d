//go:build unix

package nowait

import "github.com/meshkv/meshkv/internal/base/rawio"

const supported = true

func write(fd uintptr, b []byte) int {
	n, _ := rawio.Write(fd, b) // the caller's next blocking write reports the error
	return n
}

// Package sessionlabel encodes the label with which the holder of a lease session
// describes itself: its host, optionally followed by a space and its process.
package sessionlabel

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

var hostname = sync.OnceValue(func() string {
	name, _ := os.Hostname() // on error, the host is reported as unknown
	return strings.ReplaceAll(name, " ", "-")
})

// Self returns the label of this process, such as "web-1 backup[4211]".
var Self = sync.OnceValue(func() string {
	if len(os.Args) == 0 {
		return hostname()
	}
	return fmt.Sprintf("%s %s[%d]", hostname(), filepath.Base(os.Args[0]), os.Getpid())
})

// Remote returns the label for a remote caller, given only the caller's network
// address. A caller that connects over loopback or a Unix socket is labeled with this
// host's name.
func Remote(addr string) string {
	if ap, err := netip.ParseAddrPort(addr); err == nil && !ap.Addr().IsLoopback() {
		return ap.Addr().String()
	}
	return hostname()
}

// Split returns the host and the process of a label, as valid UTF-8.
func Split(label string) (host, process string) {
	host, process, _ = strings.Cut(strings.ToValidUTF8(label, "?"), " ")
	return host, process
}

package strongspace

import (
	"sync/atomic"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/features"
)

// ErrNoServerSupport is the error of starting a server in a build without the Raft server.
var ErrNoServerSupport = features.Missing("the Raft server", "meshkv_noserver")

// A hostRef holds a server's host. In a build without the Raft server, Load is constantly nil,
// so the compiler drops all code that uses the host.
type hostRef struct{ atomic.Pointer[host.Host] }

// Load returns the host, or nil if the node is not a server.
func (r *hostRef) Load() *host.Host {
	if !features.Server {
		return nil
	}
	return r.Pointer.Load()
}

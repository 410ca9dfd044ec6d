package commands

import (
	"context"
	"os"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/doctor"
)

// A System provides the sockets and the service journal of the machine that a
// command runs on. Tests replace it to run agents on an in-memory network.
type System interface {
	agent.System
	// Journal returns the end of the meshkv service's log, which is available
	// even when the node is down.
	Journal(ctx context.Context) ([]byte, error)
	// CanSudo reports whether sudo would give this user more permissions.
	CanSudo() bool
}

// osSystem is the real machine.
type osSystem struct{ agent.OSSystem }

func (osSystem) CanSudo() bool { return os.Geteuid() > 0 } // Geteuid returns -1 on Windows

func (osSystem) Journal(ctx context.Context) ([]byte, error) { return doctor.ReadJournal(ctx) }

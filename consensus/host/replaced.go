package host

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/consensus/placement"
)

// When a server registers with a new disk, its record keeps the IDs of its former disks.
// A server that starts on a former disk is a retired machine. It must not register,
// because it would displace its replacement whenever that is down for a moment.

// maxFormerDisks limits the disk IDs in placement.Server.FormerDisks.
const maxFormerDisks = 16

// ErrReplaced means that another server has registered with this server's name and a new
// disk. It is passed to Config.Failed, and every later Open of the directory returns it.
var ErrReplaced = errors.New("this server was replaced by another one with the same name")

// formerDisksAfter returns the FormerDisks of the server that replaces old.
func formerDisksAfter(old placement.Server) string {
	disks := append(strings.Fields(old.FormerDisks), old.Disk)
	return strings.Join(disks[max(0, len(disks)-maxFormerDisks):], " ")
}

// checkNotReplaced returns ErrReplaced if record lists the disk of s as a former one.
func checkNotReplaced(s, record placement.Server) error {
	if slices.Contains(strings.Fields(record.FormerDisks), s.Disk) {
		return ErrReplaced
	}
	return nil
}

// checkNotReplacedLocally is like checkNotReplaced for the record in the local replica of
// the placement table. A stale record suffices, because a replacement is final. The
// check must not need a quorum, since the retired machine holds the name of a voter that
// the quorum may need.
func (h *Host) checkNotReplacedLocally(s placement.Server) error {
	r, ok := h.Replica(System)
	if !ok {
		return nil
	}
	var record placement.Server
	if e := r.View().Get(serversPrefix + s.Name); e == nil || json.Unmarshal(e.Value, &record) != nil {
		return nil // updateServer reports a corrupt record
	}
	return checkNotReplaced(s, record)
}

// retire stops this server permanently, so that a supervisor that restarts it does not
// make it compete for its name again.
func (h *Host) retire() {
	h.fail(errors.Join(h.replacedError(), h.identity.update(func(f *identityFile) { f.Replaced = true })))
}

func (h *Host) replacedError() error {
	return fmt.Errorf("%w; keep it stopped. To make it the server %s again, stop its replacement and move %s aside", ErrReplaced, h.cfg.Name, h.cfg.Dir)
}

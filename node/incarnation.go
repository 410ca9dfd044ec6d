package node

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/durable"
	"github.com/meshkv/meshkv/internal/failpoint"
)

// incarnationFile is where it is kept, in the data directory.
const incarnationFile = "incarnation"

// An incarnation is whose start last wrote into a data directory. It is only
// used to close that incarnation, never to write with it again.
type incarnation struct {
	Name string
	Inc  crdt.Inc
}

// readIncarnation reads what writeIncarnation wrote. A file that does not exist
// is the zero incarnation.
func readIncarnation(path string) (incarnation, error) {
	b, err := readFile(path)
	if b == nil || err != nil {
		return incarnation{}, err
	}
	name, hex, _ := strings.Cut(strings.TrimSpace(string(b)), " ")
	inc, err := strconv.ParseUint(hex, 16, 64)
	if err != nil {
		return incarnation{}, fmt.Errorf("read former incarnation: %s holds %q", path, b)
	}
	return incarnation{Name: name, Inc: crdt.Inc(inc)}, nil
}

// writeIncarnation replaces the file in one step.
func writeIncarnation(path string, in incarnation) error {
	if err := durable.ReplaceFile(path, fmt.Appendf(nil, "%s %s\n", in.Name, in.Inc)); err != nil {
		return fmt.Errorf("write incarnation: %w", err)
	}
	return nil
}

// writeDown notes in the data directory that this node writes under inc. A full disk is no error: run tries again, and a start
// before there is room does not know whom to close, so that what inc bound to itself stays hidden until it is reaped.
func (i *incarnations) writeDown(inc crdt.Inc) error {
	err := writeIncarnation(filepath.Join(i.n.cfg.DataDir, incarnationFile), incarnation{Name: cmp.Or(i.n.cfg.of, i.n.cfg.Name), Inc: inc})
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		i.n.log.Debug("incarnation not written down yet: the disk is full", "err", err)
		signal(i.fullC)
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	return nil
}

// supersede closes the incarnation that this node had before, if the directory
// says which that was, and writes down its own.
func (i *incarnations) supersede() error {
	path := filepath.Join(i.n.cfg.DataDir, incarnationFile)
	old, err := readIncarnation(path)
	if err != nil {
		i.n.log.Warn("former incarnation not known: what it bound to itself stays hidden until reaped", "err", err)
	}
	if old.Name == i.n.cfg.Name && old.Inc != 0 && old.Inc != i.n.env.Inc {
		i.close(i.n.cfg.now(), old.Inc, i.n.cfg.Name)
	}
	failpoint.Hit("node.incarnation.before-write")
	err = i.writeDown(i.n.env.Inc)
	failpoint.Hit("node.incarnation.after-write")
	i.keepOrigins()
	return err
}

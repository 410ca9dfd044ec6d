package files

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/format/display"
)

// takeoverTime is how long the hold of a dead process on another machine may outlive it.
const takeoverTime = 20 * time.Second

// A hostName is the name under which one directory reports. The value of a name's hold says whose
// it is. Another directory on that machine takes the permanent alias NAME+SUFFIX. One on another
// machine may be a replacement, so it uses NAME~SUFFIX only until the name is free.
type hostName struct {
	host           string
	wanted, suffix string
	machine        string // a prefix of identity
	identity       string
	takenSince     time.Time // zero unless another machine holds wanted
}

func newHostName(wanted, nodeID string, dir *livedir.Dir) hostName {
	hostname, _ := os.Hostname() // the node's ID alone distinguishes most machines
	n := hostName{host: wanted, wanted: wanted, machine: fmt.Sprintf("%s %s ", hostname, nodeID)}
	n.identity = n.machine + dir.Path()
	n.suffix = fmt.Sprintf("%s-%.4s", strings.Trim(display.Printable(filepath.Base(dir.Path())), "/"), plan.Sum([]byte(n.identity)))
	if former := dir.State().Host; strings.HasPrefix(former, wanted+"+") || strings.HasPrefix(former, wanted+"~") {
		n.host = former
	}
	return n
}

// claimName chooses the name for a report. It fails while the wanted name's holder may be a dead predecessor.
func (c *connection) claimName(ctx context.Context, r plan.Report) error {
	if strings.HasPrefix(c.host, c.wanted+"+") {
		return nil
	}
	holder, err := c.holder(ctx, r)
	switch {
	case errors.Is(err, client.ErrNotFound) || holder == c.identity:
		c.takenSince = time.Time{}
		return c.rename(ctx, c.wanted)
	case err != nil || c.host != c.wanted:
		return err
	case strings.HasPrefix(holder, c.machine):
		return c.rename(ctx, c.wanted+"+"+c.suffix)
	case c.takenSince.IsZero():
		c.takenSince = time.Now()
	case time.Since(c.takenSince) >= takeoverTime:
		return c.rename(ctx, c.wanted+"~"+c.suffix)
	}
	return fmt.Errorf("another sync reports as %s; give each directory its own name with --host", c.host)
}

// holder returns the identity that has the wanted name. Runs with --once have no holds, so for them the report decides.
func (c *connection) holder(ctx context.Context, own plan.Report) (string, error) {
	e, err := c.get(ctx, c.addr.onlineKey(c.wanted))
	if !errors.Is(err, client.ErrNotFound) {
		return string(e.Value), err
	}
	if e, err = c.get(ctx, c.addr.reportKey(c.wanted)); err != nil {
		return "", err
	}
	if r, err := plan.DecodeReport(e.Value); err == nil && r.Node == own.Node && (r.Once || own.Once) {
		return c.machine + r.Dir, nil
	}
	return "", client.ErrNotFound
}

func (c *connection) rename(ctx context.Context, name string) error {
	if name == c.host {
		return nil
	}
	if c.host != c.wanted {
		// If that is denied, so was the report.
		if err := c.delete(ctx, c.addr.reportKey(c.host)); err != nil && !errors.Is(err, client.ErrDenied) {
			return err
		}
	}
	if c.online != nil {
		c.online.Close() // without a confirmation, the closed connection ends the hold
	}
	c.host, c.online = name, nil
	return nil
}

// Package packaged controls the meshkv service that a package installs: its systemd
// unit, the unit's sandbox, and the data directory of the service's user.
package packaged

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/meshkv/meshkv/internal/format/display"
)

// StateDir is the data directory that the package creates, and the home directory of
// the service's user.
const StateDir = "/var/lib/meshkv"

const unitName = "meshkv.service"

// A Service describes where the packaged service is, if it is installed. The zero value
// describes a machine that cannot have one.
type Service struct {
	Config  string // the agent's configuration file
	DropIns string // directory of the unit's drop-in files
	User    string // name of the user that the package creates
	// Systemctl runs systemctl and returns its output. It returns ErrNoSystemd if systemd
	// does not manage this machine.
	Systemctl func(ctx context.Context, args ...string) (string, error)
}

// ErrNoSystemd means that systemd is not the machine's service manager.
var ErrNoSystemd = errors.New("systemd is not running")

// Default returns the service as the files in packaging/ install it.
func Default() Service {
	return Service{Config: "/etc/meshkv.toml", DropIns: "/etc/systemd/system/" + unitName + ".d", User: "meshkv", Systemctl: systemctl}
}

func systemctl(ctx context.Context, args ...string) (string, error) {
	if _, err := os.Stat("/run/systemd/system"); err != nil { // see sd_booted(3)
		return "", ErrNoSystemd
	}
	cmd := exec.CommandContext(ctx, "systemctl", args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, display.OneLine(strings.TrimSpace(stderr.String())))
	}
	return string(out), nil
}

// HasConfig reports whether the configuration file exists.
func (s Service) HasConfig() bool {
	_, err := os.Stat(s.Config)
	return err == nil
}

// A Unit holds properties of the service's unit, by their names in "systemctl show".
type Unit map[string]string

// Unit returns the current properties of the unit. It returns nil if there is no systemd,
// or if the unit is not installed.
func (s Service) Unit(ctx context.Context) (Unit, error) { return s.show(ctx, unitName) }

// show is like Unit for any unit. An absolute path names the mount unit of that path.
func (s Service) show(ctx context.Context, unit string) (Unit, error) {
	if s.Systemctl == nil {
		return nil, nil
	}
	out, err := s.Systemctl(ctx, "show", unit)
	if errors.Is(err, ErrNoSystemd) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	u := make(Unit)
	for line := range strings.Lines(out) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		u[name] = value
	}
	if u["LoadState"] == "not-found" {
		return nil, nil
	}
	return u, nil
}

// Enabled reports whether the unit starts at boot.
func (u Unit) Enabled() bool { return u["UnitFileState"] == "enabled" }

// Running reports whether the unit has a process.
func (u Unit) Running() bool { return u["MainPID"] != "0" }

// Failed reports whether the agent has exited with an error, even if systemd is about
// to restart it.
func (u Unit) Failed() bool { return u["ActiveState"] == "failed" || u["SubState"] == "auto-restart" }

// Status returns what the agent last reported to systemd: why it failed, or what it waits for.
func (u Unit) Status() string { return u["StatusText"] }

// Enable makes the unit start at boot.
func (s Service) Enable(ctx context.Context) error {
	_, err := s.Systemctl(ctx, "enable", unitName)
	return err
}

// Start starts the unit. It returns once the agent serves, or has failed.
func (s Service) Start(ctx context.Context) error {
	_, err := s.Systemctl(ctx, "start", unitName)
	return err
}

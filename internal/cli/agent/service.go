package agent

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/node"
)

// ReadSettings returns the settings of an agent that is configured only by the file at
// path, as the packaged service is. An empty path means that there is no file.
func ReadSettings(path string) (Settings, error) {
	var s Settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	if _, err := LoadConfig(path, flags); err != nil {
		return Settings{}, err
	}
	if !flags.Changed("bind") {
		s.Bind = ""
	}
	_, levelErr := parseLevel(s.LogLevel)
	_, memoryErr := parseMaxMemory(s.MaxMemory)
	if err := cmp.Or(levelErr, memoryErr); err != nil {
		return Settings{}, fmt.Errorf("config file %s: %w", path, err)
	}
	return s, nil
}

// Enroll stores a certificate in the data directory without starting an agent; see
// [node.Enroll]. It logs only warnings.
func Enroll(ctx context.Context, o Options) (node.Enrollment, error) {
	o.setDefaults()
	s := &o.Settings
	if err := cmp.Or(s.validate(o.DefaultDataDir)...); err != nil {
		return node.Enrollment{}, err
	}
	if err := s.resolveInterfaces(); err != nil {
		return node.Enrollment{}, err
	}
	log, err := NewLogger(o.Log, "warn", s.LogFormat)
	if err != nil {
		return node.Enrollment{}, err
	}
	e, err := node.Enroll(ctx, s.nodeConfig(o.System, log))
	return e, nodeError(err)
}

// CheckUnit returns an error for each setting that the sandbox of the unit u forbids.
// [Check] cannot find these, because it runs outside the sandbox.
func CheckUnit(s Settings, u packaged.Unit) (errs []error) {
	if dir := cmp.Or(s.DataDir, packaged.StateDir); s.Durability != "memory" && !u.CanWrite(dir) {
		errs = append(errs, usererr.Usagef("data-dir %s is read-only for meshkv.service; %s", dir, packaged.DataDirAdvice(dir)))
	}
	for _, l := range s.listenAddrs() {
		for _, addr := range splitAddrs(*l.value) {
			_, text, _ := net.SplitHostPort(addr) // Check reports a malformed address
			if port, err := strconv.Atoi(text); err == nil && !u.CanBind(port) {
				errs = append(errs, usererr.Usagef("%s %s: meshkv.service may not bind port %d; choose a port above 1023, or %s", l.name, addr, port, packaged.PortAdvice))
			}
		}
	}
	return errs
}

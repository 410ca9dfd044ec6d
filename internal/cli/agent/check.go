package agent

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/meshkv/meshkv/internal/base/optnames"
	"github.com/meshkv/meshkv/node"
)

// Check returns all errors that would keep an agent with these options from starting,
// without starting it. It also returns warnings about secrets that other users can
// read, in the configuration file at configPath (if not empty) or in the CA file.
func Check(ctx context.Context, o Options, configPath string) (warnings []string, errs []error) {
	o.setDefaults()
	s := &o.Settings
	if _, err := NewLogger(io.Discard, s.LogLevel, s.LogFormat); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, s.validate(o.DefaultDataDir)...)
	warnings = append(exposedSecrets(configPath, s), s.joinWarnings()...)
	if fromFiles, err := s.readServiceFiles(atStart); err != nil {
		errs = append(errs, err)
	} else {
		unchecked, err := s.checkDeclarations(fromFiles)
		if warnings = slices.Concat(warnings, fromFiles.Warnings, unchecked); err != nil {
			errs = append(errs, err)
		}
	}

	bridged, err := o.bridgeClient()
	if bridged != nil {
		_, err = bridged.Token()
	}
	if err != nil {
		errs = append(errs, err)
	}

	if err := s.resolveInterfaces(); err != nil {
		return warnings, append(errs, err) // the remaining checks would look up the interface in DNS
	}

	// Remove the invalid settings that validate has already reported, so that
	// node.Check does not report them again.
	s.Join = slices.DeleteFunc(slices.Clone(s.Join), isBareToken)
	if s.DataDir == "" || !slices.Contains([]string{"async", "fsync"}, s.Durability) {
		s.Durability = "memory"
	}
	for _, err := range node.Check(ctx, s.nodeConfig(o.System, slog.New(slog.DiscardHandler))) {
		errs = append(errs, optnames.Original(err)) // recover the error text that names CLI flags instead of Go fields
	}

	if len(errs) > 0 {
		return warnings, errs
	}
	// An agent that is already running in this data directory has bound the ports, perhaps with more privileges.
	running := s.Durability != "memory" && node.InUse(s.DataDir)
	for _, listen := range []func(System, *Settings) (*endpoint, error){listenEtcd, listenRedis, listenConsul, listenDNS} {
		e, err := listen(o.System, s)
		if bound := errors.Is(err, node.ErrAddrInUse) || errors.Is(err, fs.ErrPermission); err != nil && !(running && bound) {
			errs = append(errs, err)
		}
		e.close()
	}
	return warnings, errs
}

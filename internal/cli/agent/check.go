package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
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
	warnings = append(warnings, s.bootstrapWarnings()...)
	if err := s.checkStillEnrolled(o.Enrolled); err != nil { // only a warning, because playbooks check the settings before "meshkv join"
		warnings = append(warnings, err.Error())
	}
	if fromFiles, err := s.readServiceFiles(new(scriptRunner), atStart); err != nil {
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

	errs = append(errs, s.checkSharedPorts()...)

	// Remove the invalid settings that validate has already reported, so that
	// node.Check does not report them again.
	s.Join = slices.DeleteFunc(slices.Clone(s.Join), func(seed string) bool { return isBareToken(seed) || seed == invalidQuery })
	if s.DataDir == "" || !slices.Contains([]string{"async", "fsync"}, s.Durability) {
		s.Durability = "memory"
	}
	for _, err := range node.Check(ctx, s.nodeConfig(o.System, slog.New(slog.DiscardHandler))) {
		errs = append(errs, setting.ForCLI(err)) // recover the error text that names CLI flags instead of Go fields
	}

	if len(errs) > 0 {
		return warnings, errs
	}
	if s.Durability != "memory" && node.InUse(s.DataDir) {
		o.System = besideAgent{o.System}
	}
	for _, listen := range []func(System, *Settings) (*endpoint, error){listenEtcd, listenRedis, listenConsul, listenDNS} {
		e, err := listen(o.System, s)
		if err != nil {
			errs = append(errs, err)
		}
		e.close()
	}
	return warnings, errs
}

// bootstrapWarnings reports a list of servers that cannot form a cluster. The agent starts anyway, and serves eventual keyspaces.
func (s *Settings) bootstrapWarnings() []string {
	n := len(s.BootstrapServers)
	distinct := len(slices.Compact(slices.Sorted(slices.Values(s.BootstrapServers))))
	if distinct == n && slices.Contains([]int{0, 1, 3, 5}, n) {
		return nil
	}
	return []string{fmt.Sprintf("--bootstrap-servers %q cannot form a new cluster, so strong keyspaces would stay unavailable; name 1, 3 or 5 distinct servers", strings.Join(s.BootstrapServers, ","))}
}

// besideAgent is the System for a check of an agent that is running. That agent has bound its ports, perhaps with more
// privileges, so another port of the same host stands in for each.
type besideAgent struct{ System }

func isTaken(err error) bool {
	return oserr.Is(err, syscall.EADDRINUSE) || errors.Is(err, fs.ErrPermission)
}

func (sys besideAgent) Listen(addr string) (net.Listener, error) {
	l, err := sys.System.Listen(addr)
	if !isTaken(err) {
		return l, err
	}
	host, port, _ := net.SplitHostPort(addr) // Listen has parsed it
	if l, err = sys.System.Listen(net.JoinHostPort(host, "0")); err != nil {
		return nil, err
	}
	bound := *l.Addr().(*net.TCPAddr)
	bound.Port, _ = strconv.Atoi(port) // 0 for the name of a service
	return standIn{l, &bound}, nil
}

func (sys besideAgent) ListenUDP(addr string) (net.PacketConn, error) {
	conn, err := sys.System.ListenUDP(addr)
	if !isTaken(err) {
		return conn, err
	}
	host, _, _ := net.SplitHostPort(addr) // ListenUDP has parsed it
	return sys.System.ListenUDP(net.JoinHostPort(host, "0"))
}

// A standIn is a listener that reports another address than its own.
type standIn struct {
	net.Listener
	addr net.Addr
}

func (l standIn) Addr() net.Addr { return l.addr }

// checkSharedPorts finds the listeners that would take each other's port. Check opens only one at a time.
func (s *Settings) checkSharedPorts() (errs []error) {
	type listener struct{ flag, host string }
	byPort := map[string][]listener{}
	wildcard := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	for _, flag := range s.listenAddrs() {
		for _, addr := range splitAddrs(*flag.value) {
			host, port, err := net.SplitHostPort(addr)
			if err != nil || port == "0" || port == "" {
				continue
			}
			for _, other := range byPort[port] {
				// Other systems let a specific address share the port of a wildcard.
				overlaps := host == other.host || runtime.GOOS == "linux" && (wildcard(host) || wildcard(other.host))
				if overlaps && other.flag != flag.name {
					errs = append(errs, usererr.Usagef("--%s and --%s both use port %s; give each its own", other.flag, flag.name, port))
				}
			}
			byPort[port] = append(byPort[port], listener{flag.name, host})
		}
	}
	return errs
}

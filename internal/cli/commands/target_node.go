package commands

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/refusal"
	"github.com/meshkv/meshkv/internal/base/socketfile"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust"
)

const (
	accessTokenEnv = "MESHKV_ACCESS_TOKEN"
	dataDirEnv     = "MESHKV_DATA_DIR"
)

// defaultDataDir returns the data directory that a node uses when --data-dir is not
// set. It returns "" if the user has no home directory.
func defaultDataDir() string {
	if os.Geteuid() == 0 {
		return packaged.StateDir
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	dir := filepath.Join(home, ".local", "share", "meshkv")
	if home == packaged.StateDir && !agent.HasNode(dir) { // the service's user shares root's default
		return home
	}
	return dir
}

// resolveAddr chooses the node address and the credentials for a client command. The
// argument addrSet is true if the user passed --addr or MESHKV_ADDR.
func (a *app) resolveAddr(addrSet bool) error {
	if err := a.readAccessToken(); err != nil {
		return err
	}
	if _, err := trust.SuppliedAccessToken(a.accessToken); err == nil && a.caFile != "" { // a generated token names its CA
		if a.rootCAs, err = readCAFile(a.caFile); err != nil {
			return err
		}
	}
	switch {
	case addrSet && a.accessToken == "" && strings.Contains(a.addr, "https://"):
		return usererr.Usagef("--addr %s: https requires an access token; set %s or --token-file ('meshkv token NAME' on a server creates one), or write http:// for an unsecured node", display.Printable(a.addr), accessTokenEnv)
	case addrSet:
	case a.accessToken != "":
		a.addr = "https://" + strings.TrimPrefix(defaultAPIAddr, "http://")
	default:
		a.useLocalNode = true
		a.preferSocket()
	}
	return nil
}

// preferSocket switches a.addr to the local node's Unix socket if that socket accepts
// connections. If no node is at the default places, it tries those in the service's
// configuration file. It does nothing if the user chose an address.
func (a *app) preferSocket() {
	if !a.useLocalNode {
		return
	}
	dir, _ := a.env(dataDirEnv)
	socket := a.probeSocket(cmp.Or(dir, a.dataDir))
	if socket == "" && a.service.HasConfig() {
		s, _ := agent.ReadSettings(a.service.Config) // most users may not read the file
		if dir == "" {
			socket = a.probeSocket(s.DataDir)
		}
		if api := localAPIAddr(s.HTTP); socket == "" && api != "" && "http://"+api != defaultAPIAddr && !a.accepts("tcp", strings.TrimPrefix(defaultAPIAddr, "http://")) {
			a.addr = "http://" + api
		}
	}
	if socket != "" {
		a.addr = remote.UnixScheme + socket
	}
}

// usedDataDir returns the data directory of a node that has run on this machine, or "".
func (a *app) usedDataDir() string {
	dir, _ := a.env(dataDirEnv)
	if dir = cmp.Or(dir, a.dataDir); agent.HasNode(dir) {
		return dir
	}
	if a.service.HasConfig() {
		if s, _ := agent.ReadSettings(a.service.Config); agent.HasNode(s.DataDir) {
			return s.DataDir
		}
	}
	if _, err := os.ReadDir(packaged.StateDir); a.dataDir != "" && errors.Is(err, fs.ErrPermission) { // root's node
		return packaged.StateDir
	}
	return ""
}

// agentRefusal returns a function that reports why the cluster has refused the named node, if the
// data directory of this machine's agent says so.
func (a *app) agentRefusal() func(node string) string {
	dir, _ := a.env(dataDirEnv)
	dirs := []string{cmp.Or(dir, a.dataDir)}
	if dir == "" && a.service.HasConfig() {
		s, _ := agent.ReadSettings(a.service.Config) // as in preferSocket
		dirs = append(dirs, s.DataDir)
	}
	if socket, ok := strings.CutPrefix(a.addr, remote.UnixScheme); ok {
		dirs = append(dirs, filepath.Dir(socket))
	}
	return func(node string) (reason string) {
		for _, dir := range dirs {
			if reason == "" && dir != "" {
				reason = refusal.Reason(dir, node)
			}
		}
		return reason
	}
}

// localAPIAddr returns the address at which this machine reaches an API that listens on
// the address listen. It returns "" if listen is not HOST:PORT.
func localAPIAddr(listen string) string {
	listen, _ = agent.ResolveInterface(listen) // without an address, no agent listens there
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return ""
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}

// readAccessToken loads the access token, if any, from --token-file or the environment.
// There is no flag for the token itself, because other users of the machine can read
// command lines.
func (a *app) readAccessToken() error {
	if a.tokenFile == "" {
		token, _ := a.env(accessTokenEnv)
		a.accessToken = strings.TrimSpace(token)
		return nil
	}
	text, err := textfile.ReadFile(a.tokenFile)
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err
	}
	if errors.Is(err, fs.ErrNotExist) && looksLikeSecret(a.tokenFile) {
		return usererr.Usagef("--token-file: no such file; it takes the path of a file with the token. To pass an access token itself, set %s", accessTokenEnv)
	} else if err != nil {
		return usererr.Usagef("--token-file %s: %w", a.tokenFile, err)
	}
	if a.accessToken = strings.TrimSpace(string(text)); a.accessToken == "" {
		return usererr.Usagef("--token-file %s: the file is empty; it should contain an access token (mkvt_...)", a.tokenFile)
	}
	return nil
}

// looksLikeSecret reports whether an argument may be a supplied secret, which errors must not quote.
func looksLikeSecret(arg string) bool {
	_, err := trust.SuppliedAccessToken(arg)
	return err == nil && !strings.ContainsAny(arg, `/\.`)
}

// readCAFile returns the certificates in --ca-file.
func readCAFile(path string) (*x509.CertPool, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, usererr.Usagef("--ca-file: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, usererr.Usagef("--ca-file %s: the file has no certificate; 'meshkv ca show' on a node prints the cluster's", path)
	}
	return pool, nil
}

// probeSocket returns the absolute path of the Unix socket in the data directory dir,
// or "" if this user cannot connect to it.
func (a *app) probeSocket(dir string) string {
	if dir == "" {
		return ""
	}
	for _, name := range []string{socketfile.Name, socketfile.Fallback} {
		if path, err := filepath.Abs(filepath.Join(dir, name)); err == nil && a.accepts("unix", path) {
			return path
		}
	}
	return ""
}

// accepts reports whether this user can connect to an address on this machine.
func (a *app) accepts(network, addr string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	nc, err := a.sys.Dial(ctx, network, addr)
	if err == nil {
		nc.Close()
	}
	return err == nil
}

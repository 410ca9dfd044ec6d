package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	accessTokenEnv = "MESHKV_ACCESS_TOKEN"
	dataDirEnv     = "MESHKV_DATA_DIR"
)

// defaultDataDir returns the data directory that a node uses when --data-dir is not
// set. It returns "" if the user has no home directory.
func defaultDataDir() string {
	if os.Geteuid() == 0 {
		return "/var/lib/meshkv"
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, ".local", "share", "meshkv")
}

// resolveAddr chooses the node address and the credentials for a client command. The
// argument addrSet is true if the user passed --addr or MESHKV_ADDR.
func (a *app) resolveAddr(addrSet bool) error {
	if err := a.readAccessToken(); err != nil {
		return err
	}
	switch {
	case addrSet && a.accessToken == "" && strings.Contains(a.addr, "https://"):
		return usererr.Usagef("--addr %s: https requires an access token; set %s or --token-file ('meshkv token NAME' on a server creates one)", display.Printable(a.addr), accessTokenEnv)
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
// connections. It does nothing if the user chose an address.
func (a *app) preferSocket() {
	if !a.useLocalNode {
		return
	}
	dir, _ := a.env(dataDirEnv)
	if dir == "" {
		dir = a.dataDir
	}
	if socket := a.probeSocket(dir); socket != "" {
		a.addr = remote.UnixScheme + socket
	}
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
	text, err := os.ReadFile(a.tokenFile)
	var path *fs.PathError
	if errors.As(err, &path) {
		err = path.Err
	}
	if err != nil {
		return usererr.Usagef("--token-file %s: %v", a.tokenFile, err)
	}
	if a.accessToken = strings.TrimSpace(string(text)); a.accessToken == "" {
		return usererr.Usagef("--token-file %s: the file is empty; it should contain an access token (mkvt_...)", a.tokenFile)
	}
	return nil
}

// probeSocket returns the absolute path of the Unix socket in the data directory dir,
// or "" if this user cannot connect to it.
func (a *app) probeSocket(dir string) string {
	if dir == "" {
		return ""
	}
	path, err := filepath.Abs(filepath.Join(dir, agent.SocketFile))
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	nc, err := a.sys.dial(ctx, "unix", path)
	if err != nil {
		return ""
	}
	nc.Close()
	return path
}

package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	unixScheme = "unix://"
	socketFile = "meshkv.sock" // in the data directory of a secured node

	accessTokenEnv = "MESHKV_ACCESS_TOKEN"
	dataDirEnv     = "MESHKV_DATA_DIR"
)

// defaultDataDir is where a node keeps its data that is told no directory. Empty: the user has no home.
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

// findNode decides which node a command asks, and as whom. given says that the user named an address.
func (a *app) findNode(given bool) error {
	if err := a.readAccessToken(); err != nil {
		return err
	}
	switch {
	case given && a.accessToken == "" && strings.Contains(a.addr, "https://"):
		return usagef("--addr %s: https takes an access token: put it into %s or the file of --token-file; 'meshkv token NAME' on a server makes one", printable(a.addr), accessTokenEnv)
	case given:
	case a.accessToken != "":
		a.addr = "https://" + strings.TrimPrefix(defaultAPIAddr, "http://")
	default:
		a.local = true
		a.preferSocket()
	}
	return nil
}

// preferSocket has the node of this machine asked by its socket, if it has one by now.
func (a *app) preferSocket() {
	if !a.local {
		return
	}
	dir, _ := a.env(dataDirEnv)
	if dir == "" {
		dir = a.dataDir
	}
	if socket := a.openSocket(dir); socket != "" {
		a.addr = unixScheme + socket
	}
}

// readAccessToken takes the credential of a client, if there is one. It stands in no flag: other users of a machine can
// read its command lines.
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
		return usagef("--token-file %s: %v", a.tokenFile, err)
	}
	if a.accessToken = strings.TrimSpace(string(text)); a.accessToken == "" {
		return usagef("--token-file %s: the file is empty, and an access token (mkvt_...) belongs there", a.tokenFile)
	}
	return nil
}

// openSocket is the whole path of the socket in a data directory, if a node listens there and this user may open it.
func (a *app) openSocket(dir string) string {
	if dir == "" {
		return ""
	}
	path, err := filepath.Abs(filepath.Join(dir, socketFile))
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

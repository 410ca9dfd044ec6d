package node

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/storage"
)

// resolveTimeout limits each DNS lookup of Check.
const resolveTimeout = 2 * time.Second

// Check validates a configuration without starting a node, and returns all errors that
// it finds. It contacts no other node and does not modify the data directory. It also
// tries to bind the node's addresses. That step is skipped if a running node uses the
// data directory, because that node holds the addresses.
func Check(ctx context.Context, cfg Config) (errs []error) {
	add := func(err error) {
		err = setting.ForGo(err)
		if err != nil && !slices.ContainsFunc(errs, func(had error) bool { return oldmessage.SameText(had, err) }) {
			errs = append(errs, err)
		}
	}
	cfg, err := cfg.withTransport()
	add(err)
	running, err := checkDir(cfg)
	if add(err); err != nil {
		cfg.DataDir, cfg.Durability = "", DurabilityMemory // the directory's error is already recorded; check the rest as an in-memory node
	}
	add(cfg.checkNoPartialArchive())
	offline, cancel := context.WithCancel(ctx)
	cancel() // a canceled context keeps planSecurity from contacting other nodes
	c, plan, err := cfg.planSecurity(offline)
	add(err)
	if err != nil {
		c.secured = cfg.Init || cfg.Authority != "" || plan.HasCredentials() // otherwise a secured node's non-loopback address would be reported as a second error
	}
	c.Join = slices.DeleteFunc(slices.Clone(c.Join), func(seed string) bool { return strings.Contains(seed, "@") }) // drop join tokens, which are secrets and must not be printed or looked up in DNS
	add(plan.CheckToken(c.now()))
	c, invalid := c.complete()
	for _, err := range invalid {
		add(err)
	}
	for _, seed := range c.Join {
		add(checkHost(ctx, seed))
	}
	if len(errs) > 0 || running {
		return errs // skip the test of binding the addresses
	}
	m, err := mesh.New(mesh.Config{Name: c.Name, Cluster: c.Cluster, Bind: c.Bind, Advertise: c.Advertise, Join: c.Join, Inc: 1, Network: c.Network, Logger: c.Logger})
	if err != nil {
		add(bindError("mesh", setting.Bind, c.Bind, err))
	} else {
		add(m.Close())
	}
	if c.HTTP != "off" {
		l, err := c.listenAPI(ctx)
		if err != nil {
			add(bindError("API", setting.HTTP, c.HTTP, err))
		} else {
			add(l.Close())
		}
	}
	return errs
}

// checkDir checks that the data directory is writable or can be created, and reports
// whether a running node uses it.
func checkDir(c Config) (running bool, err error) {
	if c.inMemory() {
		return false, nil
	}
	dir := c.DataDir
	for {
		info, err := os.Stat(dir)
		if err == nil && !info.IsDir() {
			return false, setting.Errorf("%w: %s is a file: choose a directory (%s)", ErrDataDir, dir, setting.DataDir)
		}
		if err == nil || !errors.Is(err, os.ErrNotExist) || filepath.Dir(dir) == dir {
			break
		}
		dir = filepath.Dir(dir)
	}
	f, err := os.CreateTemp(dir, ".meshkv-check-")
	if err != nil {
		return false, usererr.Advised(setting.Errorf("%w: %w: choose a directory that this user can write to (%s)", ErrDataDir, err, setting.DataDir))
	}
	err = errors.Join(f.Close(), os.Remove(f.Name()))
	return InUse(c.DataDir), err
}

// InUse reports whether a running node uses dir as its data directory.
func InUse(dir string) bool {
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR, 0)
	if err != nil { // without a lock file, no node has used the directory
		return false
	}
	defer lock.Close()
	return errors.Is(storage.Lock(lock, dir), storage.ErrLocked)
}

// checkHost checks that the host name of a join address resolves. The host need not be
// reachable.
func checkHost(ctx context.Context, seed string) error {
	host, _, err := net.SplitHostPort(seed)
	if err != nil { // Config.complete reports this error
		return nil
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	_, err = net.DefaultResolver.LookupHost(ctx, host)
	if missing := new(net.DNSError); errors.As(err, &missing) && missing.IsNotFound {
		return setting.Errorf("%w: join address %q: no such host; correct %s or the DNS record", ErrConfig, seed, setting.Join)
	}
	return nil
}

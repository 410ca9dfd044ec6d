//go:build linux

package netlab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const namespaceDir = "/run/netns"

// ErrUnsupported reports that this machine or user cannot create these networks. The
// wrapping error says what is missing.
var ErrUnsupported = errors.New("network namespaces are not available")

// A Namespace is a named network namespace, the kind that `ip netns` shows.
type Namespace struct{ Name string }

// Create creates the namespace with its loopback interface up. It disables IPv6, which
// is unused and whose neighbor discovery would add noise. If the name is taken, the
// error matches os.ErrExist.
func (n Namespace) Create() error {
	err := onOwnThread(func() error {
		if err := mountNamespaceDir(); err != nil {
			return fmt.Errorf("mount %s: %w", namespaceDir, err)
		}
		h, err := netns.NewNamed(n.Name)
		if err != nil {
			return err
		}
		defer h.Close()
		for _, which := range []string{"all", "default"} {
			err := os.WriteFile("/proc/sys/net/ipv6/conf/"+which+"/disable_ipv6", []byte("1"), 0)
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return netlink.LinkSetUp(lo)
	})
	if err != nil {
		return fmt.Errorf("create namespace %s: %w", n.Name, err)
	}
	return nil
}

// mountNamespaceDir makes namespaceDir a shared mount point. Otherwise "ip netns add" would do that
// later, and its mount would cover those of our namespaces, which could then never be deleted.
func mountNamespaceDir() error {
	if err := os.MkdirAll(namespaceDir, 0o755); err != nil {
		return err
	}
	dir, err := os.Open(namespaceDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil { // ip takes the same lock
		return err
	}
	share := func() error { return unix.Mount("", namespaceDir, "", unix.MS_SHARED|unix.MS_REC, "") }
	if err := share(); !errors.Is(err, unix.EINVAL) { // EINVAL: not a mount point
		return err
	}
	if err := unix.Mount(namespaceDir, namespaceDir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	return share()
}

// Delete removes the namespace's name. The kernel destroys the namespace and its links
// once the last process in it exits. Deleting a namespace that does not exist is not an
// error.
func (n Namespace) Delete() error {
	path := filepath.Join(namespaceDir, n.Name)
	// EINVAL means that the file is not a mount point, which happens if Create was
	// interrupted.
	err := unix.Unmount(path, unix.MNT_DETACH)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount namespace %s: %w", n.Name, err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("delete namespace %s: %w", n.Name, err)
	}
	return nil
}

// Exists reports whether the namespace exists.
func (n Namespace) Exists() bool {
	_, err := os.Stat(filepath.Join(namespaceDir, n.Name))
	return err == nil
}

// Namespaces lists the namespaces whose name begins with prefix.
func Namespaces(prefix string) ([]Namespace, error) {
	files, err := os.ReadDir(namespaceDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list namespaces: %w", err)
	}
	var found []Namespace
	for _, f := range files {
		if strings.HasPrefix(f.Name(), prefix) {
			found = append(found, Namespace{f.Name()})
		}
	}
	return found, nil
}

// Do runs f on a thread inside the namespace. Processes and sockets that f creates stay
// in the namespace, but goroutines that it starts do not run there.
func (n Namespace) Do(f func() error) error {
	return onOwnThread(func() error {
		h, err := netns.GetFromName(n.Name)
		if err != nil {
			return fmt.Errorf("open namespace %s: %w", n.Name, err)
		}
		defer h.Close()
		if err := netns.Set(h); err != nil {
			return fmt.Errorf("enter namespace %s: %w", n.Name, err)
		}
		return f()
	})
}

// Handle opens a netlink connection to the namespace. The caller must close it.
func (n Namespace) Handle() (*netlink.Handle, error) {
	h, err := netns.GetFromName(n.Name)
	if err != nil {
		return nil, fmt.Errorf("open namespace %s: %w", n.Name, err)
	}
	defer h.Close()
	nl, err := netlink.NewHandleAt(h, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("netlink in namespace %s: %w", n.Name, err)
	}
	return nl, nil
}

// DialContext dials from inside the namespace, and can be used in an http.Transport.
// The address must be numeric.
func (n Namespace) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	var conn net.Conn
	err := n.Do(func() error {
		var err error
		var d net.Dialer
		conn, err = d.DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// onOwnThread runs f on a dedicated OS thread that exits afterward, so no other
// goroutine sees a namespace change that f makes.
func onOwnThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the runtime terminates the thread with the goroutine
		done <- f()
	}()
	return <-done
}

// Probe checks that network namespaces work by creating a temporary one. If extra is
// not nil, it runs inside that namespace. Any error wraps [ErrUnsupported].
func Probe(extra func() error) error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("%w: root is required", ErrUnsupported)
	}
	err := onOwnThread(func() error {
		// The namespace is anonymous, so it disappears with the thread.
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("new network namespace: %w", err)
		}
		if err := addBridge("probe"); err != nil {
			return fmt.Errorf("bridge: %w", err)
		}
		if extra == nil {
			return nil
		}
		return extra()
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return nil
}

func addBridge(name string) error {
	return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name}})
}

package kernel

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
)

// freeReservations frees the addresses of the CNI containers that have ended without a DEL.
func freeReservations(ctx context.Context, h containernet.Host) (freed bool, err error) {
	if h.Runtime != containernet.CNI {
		return false, nil
	}
	links, err := listLinks()
	for _, s := range h.Segments() {
		dir := filepath.Join(containernet.CNIDataDir, s.Name)
		if bridge, ports := portsOf(links, s.Bridge); bridge != nil && len(reservationsIn(dir)) > len(ports) {
			some, failed := freeUnattached(ctx, h, dir)
			freed, err = freed || some, errors.Join(err, failed)
		}
	}
	return freed, err
}

func reservationsIn(dir string) []string {
	paths, _ := filepath.Glob(filepath.Join(dir, "[0-9]*")) // the pattern is valid
	return paths
}

// freeUnattached holds the lock of host-local, so no address is reserved meanwhile. The plugin bridge
// connects a container before it reserves an address, and Attachments is incomplete until the
// container has that address. A container that is starting therefore keeps its reservation.
func freeUnattached(ctx context.Context, h containernet.Host, dir string) (freed bool, err error) {
	nat, err := table{name: "nat"}.list(ctx)
	if err != nil {
		return false, err
	}
	lock, err := os.Open(filepath.Join(dir, "lock"))
	if err != nil { // the network has just been removed
		return false, nil
	}
	defer lock.Close()
	if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil { // the next repair tries again
		return false, nil
	}
	attached, complete, err := linux{}.Attachments(h)
	if !complete {
		return false, err
	}
	for _, path := range reservationsIn(dir) {
		addr := filepath.Base(path)
		published := strings.Contains(nat, "--to-destination "+addr+":") // the next container would inherit the ports
		if !published && !slices.ContainsFunc(attached, func(a containernet.Attachment) bool { return a.Addr.String() == addr }) {
			freed, err = true, errors.Join(err, os.RemoveAll(path))
		}
	}
	return freed, err
}

package containernet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// lockPollInterval is how often awaitLock tries the lock.
const lockPollInterval = 50 * time.Millisecond

// awaitLock locks the state directory. It returns ErrLocked if ctx is done first.
func awaitLock(ctx context.Context, o Options) (unlock func(), err error) {
	for {
		unlock, err = o.Kernel.Lock(o.Dir)
		if !errors.Is(err, ErrLocked) || wait.Sleep(ctx, lockPollInterval) != nil {
			return unlock, err
		}
	}
}

// Leave takes this host out of the network. It stops the daemon, removes what the daemon
// created, and frees the subnet. Leave changes nothing if containers still use the
// network or if there is no quorum. If it is interrupted, the daemon refuses to start
// until Leave has been repeated.
//
// Leave returns the name of the node. If the state names another one, that node keeps the subnet.
func Leave(ctx context.Context, o Options) (nodeName string, err error) {
	s, err := LoadState(o.Dir)
	if err != nil {
		return "", err
	}
	if err := requireNoContainers(ctx, o, s.Host); err != nil {
		return "", err
	}
	if _, err := readPool(ctx, o.Cluster); err != nil && !errors.Is(err, ErrNoNetwork) {
		return "", err
	}
	node, err := localMember(ctx, o.Cluster)
	if err != nil {
		return "", err
	}

	marker := filepath.Join(o.Dir, leavingFile)
	if err := durable.ReplaceFile(marker, nil); err != nil {
		return "", err
	}
	unlock, err := awaitLock(ctx, o)
	if err != nil {
		return "", fmt.Errorf("wait for the daemon to exit: %w; repeat the command", err)
	}
	defer unlock()

	// Stop using the subnet before another host can receive it.
	if s, err = LoadState(o.Dir); err != nil { // the daemon may have added a network meanwhile
		return "", err
	}
	for _, segment := range s.Host.Segments() {
		if err := o.Runtime.Remove(ctx, segment.Name); err != nil {
			return "", err
		}
	}
	if err := o.Kernel.Remove(ctx, s.Host); err != nil {
		return "", err
	}
	if err := publishNames(ctx, o.Catalog, nil, o.Logger); err != nil {
		return "", err
	}
	// State that was copied from another machine must not free that machine's subnet.
	if node.Name == s.Host.Name {
		if err := release(ctx, o.Cluster, s.Host); err != nil {
			return "", err
		}
	}
	// ownNetworksFile stays, so that stopped containers are reconnected if the host joins again.
	// If the process dies between these steps, the daemon only reclaims the subnet.
	for _, name := range []string{rosterFile, publishedFile, ownNamesFile, keyFile, leavingFile, stateFile} {
		if err := os.RemoveAll(filepath.Join(o.Dir, name)); err != nil {
			return "", err
		}
	}
	return node.Name, durable.SyncDir(o.Dir)
}

func requireNoContainers(ctx context.Context, o Options, h Host) error {
	containers, err := runningContainers(ctx, o, h)
	if err != nil || len(containers) == 0 {
		return err
	}
	others := ""
	if len(containers) > 1 {
		others = fmt.Sprintf(" and %d more", len(containers)-1)
	}
	return fmt.Errorf("%w: the network is in use by container %s%s; stop all containers on it first", client.ErrConflict, containers[0].Name, others)
}

// release withdraws the record of self and frees its subnet.
func release(ctx context.Context, c client.Cluster, self Host) error {
	if err := withdrawOwn(ctx, c, self); err != nil {
		return err
	}
	p, err := readPool(ctx, c)
	if errors.Is(err, ErrNoNetwork) {
		return nil
	} else if err != nil {
		return err
	}
	for _, b := range p.blocks {
		// An older block with this label was brought back by a restore. A newer one with
		// another subnet belongs to a machine that has taken over the name.
		if b.Label == self.Name && (b.First == firstOf(self.Subnet) || uint64(b.Token) < self.Token) {
			if err := p.free(ctx, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// withdrawOwn deletes the record of self, unless a newer machine has taken over the name.
func withdrawOwn(ctx context.Context, c client.Cluster, self Host) error {
	hosts, err := Hosts(ctx, c)
	if err != nil || slices.ContainsFunc(hosts, func(h Host) bool { return h.Name == self.Name && h.Subnet != self.Subnet && h.Token > self.Token }) {
		return err
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		_, err = ks.Delete(ctx, hostPrefix+self.Name, nil)
	}
	if err != nil {
		return fmt.Errorf("withdraw the routes to %s: %w", self.Name, err)
	}
	return nil
}

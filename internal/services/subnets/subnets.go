// Package subnets frees the container subnet of a node that force-leave has removed. Every
// node links it, including embedded ones, so it holds only the names and fields that it
// shares with package containernet, which defines the data.
package subnets

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
)

// Where the container network stores its data.
const (
	HostsKeyspace = "overlay" // eventual
	HostPrefix    = "hosts/"  // precedes the host's name in the key of its record

	PoolKeyspace = "overlay-subnets" // strong
	NetworkKey   = "network"         // holds the settings that all hosts share
	PoolName     = "subnets"         // integers are IPv4 addresses, and labels are host names
)

const (
	// releaseTimeout limits the wait for a quorum. It is half of a client's default timeout.
	releaseTimeout = 5 * time.Second
	// unannouncedTimeout replaces releaseTimeout for a node that announces no subnet.
	unannouncedTimeout = 2 * time.Second
)

// Release takes the named host out of the network, and reports whether it had a subnet.
//
// Without a quorum, Release fails for a host that has announced a subnet, and the subnet stays
// allocated. The other hosts then still stop accepting the host's WireGuard key. A host that
// returns reclaims its subnet, unless another host has received it.
func Release(ctx context.Context, c client.Cluster, name string) (owned bool, err error) {
	if owned, err = release(ctx, c, name); err != nil {
		err = fmt.Errorf("the node is no longer a member, but its container subnet, if any, was not freed; repeat force-leave later: %w", err)
	}
	return owned, err
}

func release(ctx context.Context, c client.Cluster, name string) (owned bool, err error) {
	// In a cluster without a network, force-leave must not depend on any other node.
	keyspaces, err := c.Keyspaces(ctx)
	if !slices.ContainsFunc(keyspaces, func(k client.KeyspaceInfo) bool { return k.Name == PoolKeyspace }) {
		return false, err
	}
	timeout := releaseTimeout
	if deadline, ok := ctx.Deadline(); ok { // the caller must still learn that the member was removed
		timeout = min(timeout, time.Until(deadline)/2)
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ks, err := c.Keyspace(limited, HostsKeyspace)
	if err != nil {
		return false, err
	}
	e, err := ks.Get(limited, HostPrefix+name, nil)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return false, err
	}
	var record map[string]json.RawMessage
	if json.Unmarshal(e.Value, &record) != nil || record["subnet"] == nil || record["network"] == nil {
		// The host may have died between allocating and announcing its subnet.
		limited, cancel := context.WithTimeout(limited, unannouncedTimeout)
		defer cancel()
		if owned, err = free(limited, c, name); !owned {
			return false, nil
		}
		return true, err
	}

	// Delete the record last. A live host reacts to the deletion by checking the pool,
	// so it then reclaims its subnet at once.
	if _, err = free(limited, c, name); err == nil {
		_, err = ks.Delete(ctx, HostPrefix+name, nil)
	} else if record["wireguard"] != nil {
		record["removed"] = json.RawMessage("true") // the record stays, so that "net status" reports the subnet
		value, _ := json.Marshal(record)            // cannot fail, because the fields were just decoded
		_, putErr := ks.Put(ctx, HostPrefix+name, value, nil)
		err = errors.Join(err, putErr)
	}
	return true, err
}

// free frees the blocks of the named host, and reports whether it found any.
func free(ctx context.Context, c client.Cluster, name string) (found bool, err error) {
	strong, err := c.Strong(ctx, PoolKeyspace)
	var e client.Entry
	if err == nil {
		e, err = strong.Get(ctx, NetworkKey, nil)
	}
	if errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining) || errors.Is(err, client.ErrNeedsStrong) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	var network struct{ Range netip.Prefix }
	if json.Unmarshal(e.Value, &network) != nil || !network.Range.IsValid() { // an application uses the keyspace
		return false, nil
	}
	pool := strong.Allocator(PoolName)
	blocks, err := pool.List(ctx)
	for _, b := range blocks {
		if b.Label == name {
			if failed := pool.Free(ctx, b.First, b.Token); !errors.Is(failed, client.ErrNotHeld) {
				err = errors.Join(err, failed)
			}
			found = true
		}
	}
	return found, err
}

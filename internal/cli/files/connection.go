package files

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	// callTimeout limits each call that sync makes to its node.
	callTimeout = 3 * time.Second
	// reportTTL removes a host that has been silent for as long as a failed node stays a member.
	reportTTL = 24 * time.Hour
)

// A Node is what sync needs of a [client.Client].
type Node interface {
	Cluster
	Hold(context.Context, client.HoldEntry) (client.Hold, error)
	Close() error
}

// A connection is the link of a sync process to its node. The client restores it after a
// restart of the node.
type connection struct {
	*Store
	node Node
	hostName
	pushes, erasures *client.Map
	online           client.Hold // nil until the first report
}

// connect dials the node. It notifies changed whenever the record of a push or an erasure changes.
func connect(ctx context.Context, o *SyncOptions, dir *livedir.Dir, changed chan<- struct{}) (*connection, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	node, err := o.Dial(ctx)
	if err != nil {
		return nil, err
	}
	store, err := Open(ctx, node, o.Source, callTimeout)
	if err != nil {
		node.Close()
		return nil, err
	}
	c := &connection{Store: store, node: node, hostName: newHostName(cmp.Or(o.Host, store.node), store.nodeID, dir)}
	follow := &client.MapOptions{OnChange: func(client.MapChange) { wait.Notify(changed) }}
	c.pushes, c.erasures = client.NewMap(store.ks, o.Source.pushKey(""), follow), client.NewMap(store.ks, o.Source.erasuresPrefix(), follow)
	for _, records := range []*client.Map{c.pushes, c.erasures} {
		select { // with only some of the records, sync would apply old pushes one after the other
		case <-records.Synced():
		case <-records.Done():
		case <-ctx.Done():
		}
	}
	return c, nil
}

// close also ends the hold.
func (c *connection) close() {
	c.node.Close()
	c.pushes.Close()
	c.erasures.Close()
}

// publish stores the host's report unless the node has it, and marks the host as online.
// Reading the report back also repairs it after the node has lost its data.
func (c *connection) publish(ctx context.Context, r plan.Report) error {
	r.Node = c.Store.node
	if err := c.claimName(ctx, r); err != nil {
		return err
	}
	key, value := c.addr.reportKey(c.host), r.Encode()
	e, err := c.get(ctx, key)
	if fresh := err == nil && bytes.Equal(e.Value, value) && time.Until(e.Expires) > reportTTL-time.Hour; !fresh {
		if err := c.put(ctx, key, value, &client.PutOptions{TTL: reportTTL, HideSiblings: true}); err != nil {
			return err
		}
	}
	if r.Once || c.online != nil && c.online.Err() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	hold, err := c.node.Hold(ctx, client.HoldEntry{Keyspace: c.addr.Keyspace, Key: c.addr.onlineKey(c.host), Value: []byte(c.identity)})
	if err == nil {
		c.online = hold
	}
	return err
}

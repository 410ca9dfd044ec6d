package files

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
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
	node   Node
	host   string
	pushes *client.Map
	online client.Hold // nil until the first report
}

// connect dials the node. It notifies changed whenever a push record changes.
func connect(ctx context.Context, o *SyncOptions, changed chan<- struct{}) (*connection, error) {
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
	c := &connection{Store: store, node: node, host: cmp.Or(o.Host, store.node)}
	c.pushes = client.NewMap(store.ks, o.Source.pushKey(""), &client.MapOptions{OnChange: func(client.MapChange) { wait.Notify(changed) }})
	select { // with only some of the records, sync would apply old pushes one after the other
	case <-c.pushes.Synced():
	case <-c.pushes.Done():
	case <-ctx.Done():
	}
	return c, nil
}

// close also ends the hold.
func (c *connection) close() {
	c.node.Close()
	c.pushes.Close()
}

// publish stores the host's report unless the node has it, and marks the host as online.
// Reading the report back also repairs it after the node has lost its data.
func (c *connection) publish(ctx context.Context, r plan.Report) error {
	key, value := c.addr.reportKey(c.host), r.Encode()
	e, err := c.get(ctx, key)
	if fresh := err == nil && bytes.Equal(e.Value, value) && time.Until(e.Expires) > reportTTL-time.Hour; !fresh {
		if err := c.put(ctx, key, value, &client.PutOptions{TTL: reportTTL, HideSiblings: true}); err != nil {
			return err
		}
	}
	if c.online != nil && c.online.Err() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	hold, err := c.node.Hold(ctx, client.HoldEntry{Keyspace: c.addr.Keyspace, Key: c.addr.onlineKey(c.host)})
	if err == nil {
		c.online = hold
	}
	return err
}

// serviceProblem describes why a service is not healthy at the node. It returns "" if the
// node has instances of the service, and all of them are passing.
func (c *connection) serviceProblem(ctx context.Context, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	local, err := c.services.Local(ctx)
	if errors.Is(err, client.ErrDenied) {
		return err.Error(), nil
	} else if err != nil {
		return "", err
	}
	problem := fmt.Sprintf("the service %s is not registered at this node, or sync lacks read permission on %s/%s", name, client.ServicesKeyspace, client.ServicePrefix(name))
	for _, in := range local.Instances {
		if !strings.EqualFold(in.Service.Name, name) {
			continue
		}
		for _, check := range slices.Concat(in.Checks, in.Node.Checks) {
			if check.Status != client.CheckPassing {
				return fmt.Sprintf("the service %s is %s: %s", name, check.Status, cmp.Or(check.Output, check.Name)), nil
			}
		}
		problem = ""
	}
	return problem, nil
}

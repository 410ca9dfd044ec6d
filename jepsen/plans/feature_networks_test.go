//go:build linux

package plans

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/services/subnets"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// networks creates and removes named networks. It covers only their records: the one host of the
// container network runs no daemon.
func (r *faultRun) networks() *feature {
	const defined = "defined"
	network := containernet.Network{
		Range: netip.MustParsePrefix("10.42.0.0/16"), SubnetBits: 24, VNI: containernet.DefaultVNI, Port: containernet.DefaultPort,
	}
	record, _ := json.Marshal(containernet.Host{ // cannot fail
		Name: "h", Network: network, Subnet: netip.MustParsePrefix("10.42.1.0/24"), Underlay: netip.MustParseAddr("192.0.2.1"), MTU: 1450,
	})
	announce := func(ctx context.Context, n *managedNode) error {
		return r.call(ctx, n, "put", subnets.HostsKeyspace+"/"+subnets.HostPrefix+"h", string(record))
	}
	f := &feature{name: "networks", keyspace: subnets.HostsKeyspace, prefix: "network/named/", record: typedRecord, newValue: constantValue(defined)}
	f.setUp = func() { r.must(r.contact(), "net", "init", network.Range.String()) }
	f.put = func(ctx context.Context, n *managedNode, key, _ string) error {
		return errors.Join(announce(ctx, n), r.call(ctx, n, "net", "create", key))
	}
	f.remove = func(ctx context.Context, n *managedNode, key string) error {
		return errors.Join(f.put(ctx, n, key, defined), r.call(ctx, n, "net", "rm", key)) // it fails for an unknown network
	}
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		all, err := containernet.Networks(ctx, n.conn, n.conn.Services())
		if errors.Is(err, containernet.ErrNotJoined) { // a mistake has deleted the host's record, which a daemon would publish again
			err = errors.Join(err, announce(ctx, n))
		}
		if _, missing := containernet.FindNetwork(all, key); missing != nil {
			return operator.Absent, err
		}
		return defined, err
	}
	return f
}

//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// longTTL outlasts every run, but not the largest error of a clock, which must not delete an eventual key.
const longTTL = 30 * 24 * time.Hour

// keyFeatures returns the features that use plain keys, settings and pools through the CLI.
func (r *faultRun) keyFeatures() []*feature {
	expiring := r.plainKeys("expiring-keys", appSpace, "--ttl", longTTL.String())
	expiring.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		e, err := getEntry(ctx, n, expiring, key)
		if len(e.Value) > 0 && e.Expires.IsZero() {
			return string(e.Value) + " without a TTL", err
		}
		return string(e.Value), err
	}
	return []*feature{
		r.plainKeys("keys", appSpace, "--durable"), expiring, r.plainKeys("strong-keys", stateSpace),
		r.pipedKeys("batches", appSpace, "update", `{"changes":[{"verb":"put","key":%q,"value":%q}]}`),
		r.pipedKeys("transactions", stateSpace, "txn", `{"then":[{"put":{"key":%q,"value":%q}}]}`),
		r.limits(), r.schemas(), r.pools(),
	}
}

// pipedKeys returns a feature whose puts are the input of a command. The format receives the key and the value.
func (r *faultRun) pipedKeys(name, keyspace, command, format string) *feature {
	f := r.plainKeys(name, keyspace)
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		return r.pipe(ctx, n, fmt.Sprintf(format, f.prefix+key, value), command, keyspace).err()
	}
	return f
}

func (r *faultRun) plainKeys(name, keyspace string, putFlags ...string) *feature {
	f := &feature{name: name, keyspace: keyspace, prefix: name + "/"}
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		return r.call(ctx, n, append([]string{"put", f.path(key), value}, putFlags...)...)
	}
	f.remove = func(ctx context.Context, n *managedNode, key string) error { return r.call(ctx, n, "del", f.path(key)) }
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		e, err := getEntry(ctx, n, f, key)
		return string(e.Value), err
	}
	return f
}

// getEntry returns the zero entry if the key does not exist.
func getEntry(ctx context.Context, n *managedNode, f *feature, key string) (client.Entry, error) {
	ks, err := n.conn.Keyspace(ctx, f.keyspace)
	if err != nil {
		return client.Entry{}, err
	}
	e, err := ks.Get(ctx, f.prefix+key, nil)
	if errors.Is(err, client.ErrNotFound) {
		return client.Entry{}, nil
	}
	return e, err
}

// limits keeps changing a limit of the keyspace that most features share.
func (r *faultRun) limits() *feature {
	return &feature{
		name: "limits", keyspace: appSpace, prefix: "limits/", record: settingRecord, single: true,
		newValue: func(serial int) string { return strconv.Itoa(100000 + serial) },
		put: func(ctx context.Context, n *managedNode, _, value string) error {
			return r.call(ctx, n, "keyspace", "set", appSpace, "--max-keys", value)
		},
		get: func(ctx context.Context, n *managedNode, _ string) (string, error) {
			s, err := n.conn.Settings(ctx, appSpace)
			return strings.TrimPrefix(fmt.Sprint(s.MaxKeys), "0"), err
		},
	}
}

// schemas keeps changing a schema, which every node must enforce.
func (r *faultRun) schemas() *feature {
	return &feature{
		name: "schemas", keyspace: typedSpace, record: settingRecord, single: true,
		put: func(ctx context.Context, n *managedNode, _, value string) error {
			file := filepath.Join(r.dir, value+".json")
			r.writeFile(file, fmt.Sprintf(`{"title":%q,"type":"number"}`, value))
			return errors.Join(r.call(ctx, n, "keyspace", "set", typedSpace, "--schema", file), r.call(ctx, n, "put", typedSpace+"/valid", "1"))
		},
		get: func(ctx context.Context, n *managedNode, _ string) (string, error) {
			s, err := n.conn.Settings(ctx, typedSpace)
			if s.Schema != "" && r.call(ctx, n, "put", typedSpace+"/invalid", "true") == nil {
				return "a schema that is not enforced", nil
			}
			return uniqueValuePattern.FindString(s.Schema), err
		},
	}
}

// pools allocates numbers. A key is the label of an allocation.
func (r *faultRun) pools() *feature {
	const pool, allocated = "pools/ids", "allocated"
	return &feature{
		name: "pools", keyspace: stateSpace, prefix: "pools/", record: blockRecord, newValue: constantValue(allocated),
		setUp: func() { r.must(r.contact(), "pool", stateSpace+"/"+pool, "define", "1", "100000") },
		put: func(ctx context.Context, n *managedNode, key, _ string) error {
			return r.call(ctx, n, "pool", stateSpace+"/"+pool, "alloc", "--label", key)
		},
		get: func(ctx context.Context, n *managedNode, key string) (string, error) {
			ks, err := n.conn.Strong(ctx, stateSpace)
			if err != nil {
				return "", err
			}
			all, err := ks.Allocator(pool).List(ctx)
			if slices.ContainsFunc(all, func(a client.Allocation) bool { return a.Label == key }) {
				return allocated, err
			}
			return operator.Absent, err
		},
	}
}

//go:build linux

package plans

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// counterUnit is the unit in which the model sees a counter. The clients' increments stay below it,
// so the model notices a lost or doubled total. The workload "counter" checks single increments.
const counterUnit = 1000

// dataTypeFeatures returns a feature for each data type. They write through the CLI, and read over HTTP.
func (r *faultRun) dataTypeFeatures() []*feature {
	sets := r.dataType("sets", "set", "set add KEY a b", "set rm KEY a b")
	expiringSets := r.dataType("expiring-sets", "set", "set add KEY a b; expire KEY "+longTTL.String(), "del KEY")
	sets.newValue, expiringSets.newValue = constantValue(`["a","b"]`), constantValue(`["a","b"]`)
	flags := r.dataType("flags", "flag", "flag enable KEY", "flag disable KEY")
	flags.newValue = constantValue("true")
	logs := r.dataType("logs", "log", "log append KEY VALUE; log cap KEY 100", "del KEY")
	logs.record = unexportedRecord
	maps := r.dataType("maps", "map", "map put KEY field VALUE", "map rm KEY field")
	return []*feature{sets, expiringSets, flags, logs, maps, r.counters(), r.boundedCounters()}
}

// dataType returns a feature whose writes are commands, separated by semicolons.
func (r *faultRun) dataType(name, route, put, remove string) *feature {
	f := &feature{name: name, keyspace: appSpace, prefix: name + "/", record: typedRecord}
	run := func(ctx context.Context, n *managedNode, lines, key, value string) error {
		for line := range strings.SplitSeq(strings.NewReplacer("KEY", f.path(key), "VALUE", value).Replace(lines), ";") {
			if err := r.call(ctx, n, strings.Fields(line)...); err != nil {
				return err
			}
		}
		return nil
	}
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		return run(ctx, n, put, key, value)
	}
	f.remove = func(ctx context.Context, n *managedNode, key string) error { return run(ctx, n, remove, key, "") }
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		body, err := r.askHTTP(ctx, n, apiPort, http.MethodGet, "/v1/"+route+"/"+f.path(key), "")
		if err != nil || body == "" {
			return operator.Absent, err
		}
		var reply struct{ Value json.RawMessage }
		err = json.Unmarshal([]byte(body), &reply)
		switch values := uniqueValuePattern.FindAllString(body, -1); {
		case len(values) > 0:
			return slices.Max(values), err
		case slices.Contains([]string{"[]", "{}", "false", "0"}, string(reply.Value)):
			return operator.Absent, err
		}
		return string(reply.Value), err
	}
	return f
}

// counters returns a feature whose values are numbers of counterUnit.
func (r *faultRun) counters() *feature {
	f := r.dataType("counters", "counter", "counter add -- KEY VALUE", "counter reset KEY")
	add, read := f.put, f.get
	units := func(ctx context.Context, n *managedNode, key string) (int, error) {
		text, err := read(ctx, n, key)
		count, _ := strconv.Atoi(text) // 0 if it is absent
		return count / counterUnit, err
	}
	f.newValue = strconv.Itoa
	f.touch = func(ctx context.Context, n *managedNode, key, _ string) error { return add(ctx, n, key, "1") }
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		have, err := units(ctx, n, key)
		want, _ := strconv.Atoi(value) // from f.newValue
		if err != nil || have == want {
			return err
		}
		return add(ctx, n, key, strconv.Itoa((want-have)*counterUnit))
	}
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		count, err := units(ctx, n, key)
		return strings.TrimPrefix(strconv.Itoa(count), "0"), err
	}
	return f
}

// boundedCounters returns a feature that adds to bounded counters, and transfers the new quota to
// another node. Its model only knows whether a counter exists, and its audit checks the quota.
func (r *faultRun) boundedCounters() *feature {
	const exists = "exists"
	f := r.dataType("bounded-counters", "bounded", "bounded create KEY 5", "del KEY")
	create, read := f.put, f.get
	f.record, f.newValue = unexportedRecord, constantValue(exists)
	f.put = func(ctx context.Context, n *managedNode, key, value string) error {
		if r.call(ctx, n, "bounded", "add", f.path(key), "1") != nil {
			return create(ctx, n, key, value)
		}
		members, err := n.conn.Members(ctx)
		for _, m := range members {
			if m.Name != n.name && m.Status == client.MemberAlive {
				return r.call(ctx, n, "bounded", "transfer", f.path(key), m.Name, "1")
			}
		}
		return err
	}
	f.get = func(ctx context.Context, n *managedNode, key string) (string, error) {
		text, err := read(ctx, n, key)
		if text == operator.Absent {
			return operator.Absent, err
		}
		return exists, err
	}
	f.audit = func(ctx context.Context) error { return r.auditQuota(ctx, f) }
	return f
}

// auditQuota checks that the nodes together may not subtract more than a counter's value. If the
// plan only restarts nodes cleanly, they must not have lost any quota either.
func (r *faultRun) auditQuota(ctx context.Context, f *feature) error {
	if r.plan.Partial > 0 { // a node without a replica reports the quota of another one
		return nil
	}
	lossless := !r.plan.Churn && !slices.ContainsFunc(r.plan.Steps, func(s operator.Step) bool {
		return s.Has(operator.Kill) || s.Procedure != operator.Upgrade && s.Procedure != operator.Readdress
	})
	for _, key := range f.keys() {
		var counter struct{ Value, Rights int64 }
		var quota int64
		for _, n := range r.nodes {
			body, err := r.askHTTP(ctx, n, apiPort, http.MethodGet, "/v1/bounded/"+f.path(key), "")
			if err == nil && body != "" {
				err = json.Unmarshal([]byte(body), &counter)
				quota += counter.Rights
			}
			if err != nil {
				return err
			}
		}
		if quota > counter.Value || lossless && quota < counter.Value {
			return wrongValue{fmt.Errorf("counter %s is %d above its bound, but the nodes have a quota of %d", key, counter.Value, quota)}
		}
	}
	return nil
}

//go:build linux

package workload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// consulRegisters returns the cas workload, run through the Consul API.
func consulRegisters() Workload {
	return Workload{
		Name:   "consul-kv",
		About:  "reads, writes, swaps and deletes of a key through the Consul API are linearizable",
		Strong: true,
		Consul: true,
		Run: func(ctx context.Context, s *Site) error {
			runRegisterClients(ctx, s, (*registerClient).invokeConsul)
			return nil
		},
		Check: check.Registers,
	}
}

// A consulEntry is a key in Consul's JSON.
type consulEntry struct {
	Value                  []byte
	Session                string
	LockIndex, ModifyIndex uint64
}

// A consulOp is a KV operation of a Consul transaction.
type consulOp struct {
	Verb, Key string
	Value     []byte `json:",omitempty"`
	Index     uint64 `json:",omitempty"`
}

// recordConsul calls call, and records it. Consul's errors do not say whether a write was
// applied, so it is indeterminate unless it was never sent or its error is a noEffect.
func (s *Site) recordConsul(ctx context.Context, id int, at Node, name, key string, in any, call func() (any, error)) history.Outcome {
	return s.record(ctx, history.Op{Client: id, Node: at.String(), Name: name, Key: key}, in, func() (any, history.Outcome, error) {
		switch out, err := call(); {
		case err == nil:
			return out, history.OK, nil
		case lab.OutcomeOf(err) == lab.Failed:
			return nil, history.Failed, fmt.Errorf("%w: %w", client.ErrUnavailable, err)
		case errors.As(err, new(noEffect)):
			return nil, history.Failed, err
		default:
			return nil, history.Unknown, err
		}
	})
}

// askConsul sends a request, and decodes a response with status 200 into out. The
// statuses in also are not errors either.
func askConsul(ctx context.Context, at Node, method, path, body string, out any, also ...int) (lab.ConsulResponse, error) {
	r, err := inLab(at).Consul(ctx, method, path, body)
	switch {
	case err != nil || slices.Contains(also, r.Status):
		return r, err
	case r.Status != http.StatusOK:
		return r, fmt.Errorf("status %d: %.200s", r.Status, r.Body)
	}
	return r, json.Unmarshal(r.Body, out)
}

// getConsul reads a key in Consul's default consistency mode. It returns the zero entry if
// the key does not exist.
func getConsul(ctx context.Context, at Node, key string) (consulEntry, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var entries []consulEntry
	if _, err := askConsul(ctx, at, http.MethodGet, "/v1/kv/"+key, "", &entries, http.StatusNotFound); err != nil {
		return consulEntry{}, noEffect{err}
	}
	return append(entries, consulEntry{})[0], nil
}

// invokeConsul performs and records one register operation through the Consul API.
func (c *registerClient) invokeConsul(ctx context.Context, s *Site, id int, at Node, name string, in check.RegisterArgs) (out check.RegisterResult, version client.Version, outcome history.Outcome) {
	outcome = s.recordConsul(ctx, id, at, name, c.key, in, func() (_ any, err error) {
		out, err = c.callConsul(ctx, at, name, in)
		return out, err
	})
	return out, client.Version{Seq: out.Revision}, outcome
}

// callConsul performs one register operation. Writes are transactions, because the KV route
// does not return the index of a write.
func (c *registerClient) callConsul(ctx context.Context, at Node, name string, in check.RegisterArgs) (out check.RegisterResult, err error) {
	key := c.key + "." // so that no key is a prefix of another
	set := consulOp{Verb: "set", Key: key, Value: []byte(in.Value)}
	var ops []consulOp
	switch name {
	case check.Get:
		e, err := getConsul(ctx, at, key)
		return check.RegisterResult{Value: string(e.Value), Revision: e.ModifyIndex}, err
	case check.Put:
		ops = []consulOp{set}
	case check.Create:
		ops = []consulOp{{Verb: "cas", Key: key, Value: set.Value}}
	case check.Swap:
		ops = []consulOp{{Verb: "cas", Key: key, Value: set.Value, Index: c.version.Seq}}
	case check.SwapTxn:
		ops = []consulOp{{Verb: "check-index", Key: key, Index: c.version.Seq}, set}
	case check.DeleteIfSame: // delete-cas alone also succeeds if the key does not exist
		ops = []consulOp{{Verb: "get", Key: key}, {Verb: "delete-cas", Key: key, Index: c.version.Seq}}
	default:
		ops = []consulOp{{Verb: "get-tree", Key: key}, {Verb: "delete", Key: key}}
	}
	txn := make([]struct{ KV consulOp }, len(ops))
	for i, op := range ops {
		txn[i].KV = op
	}
	body, err := json.Marshal(txn)
	if err != nil {
		return out, noEffect{err}
	}
	var result struct{ Results []struct{ KV consulEntry } }
	r, err := askConsul(ctx, at, http.MethodPut, "/v1/txn", string(body), &result, http.StatusConflict)
	switch {
	case err != nil:
	case r.Status == http.StatusConflict:
		out.Conflict = true
	case len(result.Results) == 0: // a delete of a key that does not exist
	case in.Value == "":
		out.Removed, out.Revision = true, r.Index
	default:
		out.Revision = result.Results[len(result.Results)-1].KV.ModifyIndex
	}
	return out, err
}

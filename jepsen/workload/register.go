//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	// Clients share registerKeys keys at a time, and retire each after registerWrites
	// writes.
	registerKeys, registerWrites = 12, 16
	// sessionOps is the number of operations after which a client starts a new session.
	sessionOps = 50
)

// Operation names that checkRegister uses.
const (
	putOp    = "put"
	deleteOp = "delete"
	getOp    = "get"
	lastOp   = "last" // a final read
)

// registerArgs are the arguments of an operation on an eventual register.
type registerArgs struct {
	Value string `json:"value,omitempty"` // value to put; unique for its key
	// Session names the client session of the operation, if any. The operation observes
	// everything that the session observed before.
	Session string `json:"session,omitempty"`
	// Durable is set if the node has the write on disk once it is acknowledged, and no
	// fault can take it away.
	Durable bool `json:"keeps,omitempty"`
	// Unaware lists values that the node had not received when it served the write.
	Unaware []string `json:"unaware,omitempty"`
}

// A registerResult is the result of a delete or a get.
type registerResult struct {
	Deleted bool     `json:"deleted,omitempty"`
	Values  []string `json:"values,omitempty"` // the winning value, followed by its siblings
}

// register returns a workload in which clients put, delete and get shared multi-value
// registers, each through a fixed node and without a session.
func register() Workload {
	return registers("register", "a value stays until a write that observed it replaces or deletes it, and never returns", false)
}

// session returns a variant of the register workload that checks session guarantees:
// each client has a session and picks a random node for every operation.
func session() Workload {
	return registers("session", "a session that moves between nodes reads its writes, reads monotonically, and replaces what it has read", true)
}

func registers(name, about string, roam bool) Workload {
	var shared *keyRotation
	var concurrent struct {
		sync.Mutex // protects keys
		keys       []string
	}
	return Workload{
		Name: name, About: about,
		Run: func(ctx context.Context, s *Site) error {
			shared = newKeyRotation(registerKeys)
			var values atomic.Int64
			type clientSession struct {
				name  string
				seen  *client.RoamingSession
				count int
			}
			sessions := make([]clientSession, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if !roam && len(s.Nodes) > 1 && rng.IntN(25) == 0 {
					key := name + "/duel." + fmt.Sprint(values.Add(1))
					concurrent.Lock()
					concurrent.keys = append(concurrent.keys, key)
					concurrent.Unlock()
					s.concurrentPuts(ctx, id, at, s.Others(at)[rng.IntN(len(s.Nodes)-1)], key)
					return
				}
				slot := rng.IntN(registerKeys)
				a := registerCall{Site: s, id: id, at: at, key: name + "/" + shared.key(slot), through: noSession}
				a.in.Durable = s.disksSurvive()
				if roam {
					own := &sessions[id]
					if own.count%sessionOps == 0 {
						own.name, own.seen = fmt.Sprintf("%d.%d", id, own.count/sessionOps), client.NewSession()
					}
					own.count++
					a.in.Session, a.through, a.at = own.name, own.seen.Keyspace, s.Nodes[rng.IntN(len(s.Nodes))]
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, roamTimeout)
					defer cancel()
				}
				switch rng.IntN(6) {
				case 0, 1, 2:
					a.in.Value = fmt.Sprint(values.Add(1))
					a.put(ctx)
				case 3:
					a.delete(ctx)
				default:
					a.get(ctx, getOp)
					return
				}
				shared.used(slot, registerWrites)
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			keys := concurrent.keys
			for _, key := range shared.keys() {
				keys = append(keys, name+"/"+key)
			}
			s.EachNode(ctx, func(ctx context.Context, at Node) {
				for _, key := range keys {
					a := registerCall{Site: s, id: finalClient, at: at, key: key, through: noSession}
					a.get(ctx, lastOp)
				}
			})
			return nil
		},
		Check: checkRegister,
	}
}

// concurrentPuts puts the same key at two nodes. If the second node confirms that it
// has not received the first value, as during a partition, the puts are concurrent and
// both values must survive.
func (s *Site) concurrentPuts(ctx context.Context, id int, first, second Node, key string) {
	in := registerArgs{Value: "first", Durable: s.disksSurvive()}
	var of client.Token
	if s.RecordWrite(ctx, history.Op{Client: id, Name: putOp, Key: key}, first, in, func(ks client.Keyspace) (any, error) {
		version, err := ks.Put(ctx, key, []byte(in.Value), s.durablePut())
		of = version.Token()
		return nil, err
	}) != history.OK {
		return
	}
	late := &registerArgs{Value: "second", Durable: s.disksSurvive()}
	s.RecordWrite(ctx, history.Op{Client: id, Name: putOp, Key: key}, second, late, func(ks client.Keyspace) (any, error) {
		// Anti-entropy can make a value visible before the node's clock covers it, so
		// check for that too.
		_, before := ks.Get(ctx, key, nil)
		_, err := ks.Put(ctx, key, []byte(late.Value), s.durablePut())
		if err == nil && errors.Is(before, client.ErrNotFound) && s.unaware(ctx, second, of) {
			late.Unaware = []string{in.Value}
		}
		return nil, err
	})
}

// noSession returns ks unchanged.
func noSession(ks client.Keyspace) client.Keyspace { return ks }

// A registerCall performs one operation on an eventual register.
type registerCall struct {
	*Site
	id      int
	at      Node
	key     string
	in      registerArgs
	through func(client.Keyspace) client.Keyspace
}

func (a *registerCall) op(name string) history.Op {
	return history.Op{Client: a.id, Name: name, Key: a.key}
}

func (a *registerCall) put(ctx context.Context) {
	a.RecordWrite(ctx, a.op(putOp), a.at, a.in, func(ks client.Keyspace) (any, error) {
		_, err := a.through(ks).Put(ctx, a.key, []byte(a.in.Value), a.durablePut())
		return nil, err
	})
}

func (a *registerCall) delete(ctx context.Context) {
	a.RecordWrite(ctx, a.op(deleteOp), a.at, a.in, func(ks client.Keyspace) (any, error) {
		d, err := a.through(ks).Delete(ctx, a.key, &client.DeleteOptions{Durable: true, Acks: a.Acks})
		return registerResult{Deleted: d.Deleted}, err
	})
}

func (a *registerCall) get(ctx context.Context, name string) {
	a.RecordRead(ctx, a.op(name), a.at, a.in, func(ks client.Keyspace) (any, error) {
		e, err := a.through(ks).Get(ctx, a.key, &client.GetOptions{Siblings: true})
		if err != nil {
			return registerResult{}, err
		}
		out := registerResult{Values: []string{string(e.Value)}}
		for _, sibling := range e.Siblings {
			out.Values = append(out.Values, string(sibling.Value))
		}
		return out, nil
	})
}

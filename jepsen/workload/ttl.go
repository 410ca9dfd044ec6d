//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	minTTL, maxTTL = 300 * time.Millisecond, 3 * time.Second
	// readAfterExpiry is how long clients keep reading a key after it has expired.
	readAfterExpiry = 5 * time.Second
	// clockSlack allows for drift between the nodes' wall clock and the history's
	// clock, and for the granularity of stored times.
	clockSlack = 20 * time.Millisecond
)

// ttlArgs are the arguments of a put or get in the ttl workload.
type ttlArgs struct {
	TTL time.Duration `json:"ttl,omitempty"` // TTL of a put, in nanoseconds
	// Knows is set on a get that waited until the node had the put.
	Knows bool `json:"knows,omitempty"`
	// Skewed is set if a fault had skewed the node's clock, so that the operation
	// proves nothing about expiry.
	Skewed bool `json:"wrong,omitempty"`
}

// ttl returns a workload that checks that every node returns a key until its TTL
// expires, and never afterward.
func ttl() Workload {
	return Workload{
		Name:  "ttl",
		About: "a key is visible until its TTL expires, and then never again on any node",
		Run: func(ctx context.Context, s *Site) error {
			var names atomic.Int64
			mine := make([][]expiringKey, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				for len(mine[id]) > 0 && time.Now().After(mine[id][0].forget) {
					mine[id] = mine[id][1:]
				}
				if len(mine[id]) > 0 && rng.IntN(5) > 0 {
					k := mine[id][rng.IntN(len(mine[id]))]
					if rng.IntN(2) == 0 {
						k.seen = ""
					}
					s.getExpiring(ctx, id, s.Nodes[rng.IntN(len(s.Nodes))], k)
					return
				}
				name := fmt.Sprint(names.Add(1))
				k := expiringKey{key: "ttl/" + name}
				expires := (minTTL + time.Duration(rng.Int64N(int64(maxTTL-minTTL)))).Truncate(time.Millisecond)
				k.forget = time.Now().Add(expires + readAfterExpiry)
				in := &ttlArgs{TTL: expires, Skewed: at.Skewed()}
				if s.RecordWrite(ctx, history.Op{Client: id, Name: putOp, Key: k.key}, at, in, func(ks client.Keyspace) (any, error) {
					o := s.durablePut()
					o.TTL = expires
					version, err := ks.Put(ctx, k.key, []byte(name), o)
					k.seen, in.Skewed = version.Token(), in.Skewed || at.Skewed()
					return nil, err
				}) == history.OK {
					mine[id] = append(mine[id], k)
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			wait.Sleep(ctx, maxTTL) // wait until every key has expired
			s.EachNode(ctx, func(ctx context.Context, at Node) { s.listKeys(ctx, at, "ttl/") })
			return nil
		},
		Check: checkTTL,
	}
}

// An expiringKey is a key that will expire or has expired recently.
type expiringKey struct {
	key    string
	seen   client.Token
	forget time.Time
}

// getExpiring reads a key at a node, after waiting for the put if k has a consistency
// token.
func (s *Site) getExpiring(ctx context.Context, id int, at Node, k expiringKey) {
	ctx, cancel := context.WithTimeout(ctx, roamTimeout)
	defer cancel()
	in := &ttlArgs{Knows: k.seen != "", Skewed: at.Skewed()}
	s.RecordRead(ctx, history.Op{Client: id, Name: getOp, Key: k.key}, at, in, func(ks client.Keyspace) (any, error) {
		_, err := ks.Get(ctx, k.key, &client.GetOptions{After: k.seen})
		in.Skewed = in.Skewed || at.Skewed()
		return err == nil, err
	})
}

// checkTTL checks each read against the key's expiry time. That time is known only
// within an interval, because the node read its clock at some point during the put.
func checkTTL(ops []history.Op) (v check.Verdict) {
	puts := make(map[string]*history.Op)
	ttls := make(map[string]time.Duration)
	skewed := make(map[string]bool) // keys whose expiry time came from a skewed clock
	for i := range ops {
		if o := &ops[i]; o.Name == putOp {
			var in ttlArgs
			if err := o.Decode(&in, nil); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			puts[o.Key], ttls[o.Key], skewed[o.Key] = o, in.TTL, in.Skewed
		}
	}
	before, after, lists := 0, 0, 0
	for i := range ops {
		o := &ops[i]
		switch {
		case o.Name == listOp:
			lists++
			var names []string
			if err := o.Decode(nil, &names); err != nil || o.Outcome != history.OK {
				v.Inconclusive("final read at %s failed: %s %v", o.Node, o.Error, err)
				continue
			}
			for _, name := range names {
				if skewed[o.Key+name] {
					continue
				}
				v.AddAnomaly("back", []int{o.Index}, "%s still lists %s%s at the end", o.Node, o.Key, name)
			}
			continue
		case o.Name != getOp || o.Outcome != history.OK:
			continue
		}
		var in ttlArgs
		var there bool
		if err := o.Decode(&in, &there); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		put := puts[o.Key]
		if put == nil || put.Outcome != history.OK || in.Skewed || skewed[o.Key] {
			continue
		}
		switch {
		case o.Begin > put.End+ttls[o.Key]+clockSlack:
			if after++; there {
				v.AddAnomaly("expired", []int{put.Index, o.Index}, "%s returned %s %v after it expired", o.Node, o.Key, o.Begin-put.End-ttls[o.Key])
			}
		case o.End+clockSlack < put.Begin+ttls[o.Key] && in.Knows:
			if before++; !there {
				v.AddAnomaly("early", []int{put.Index, o.Index}, "%s did not return %s %v before its expiry", o.Node, o.Key, put.Begin+ttls[o.Key]-o.End)
			}
		}
	}
	if before == 0 || after == 0 || lists == 0 {
		v.Inconclusive("too few operations: %d reads before expiry, %d after expiry, %d final lists", before, after, lists)
	}
	v.Note("%d keys, with %d reads before expiry and %d after", len(puts), before, after)
	return v
}

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/meshkv/meshkv/bench/peer/voter"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A natsStore has a connection and a set of bucket handles for each member.
type natsStore struct {
	specs   []voter.Spec
	conns   []*nats.Conn
	js      []jetstream.JetStream
	buckets []map[string]jetstream.KeyValue // by member, then name
}

func connectNATS(ctx context.Context, cl *cluster) (store, error) {
	s := &natsStore{specs: cl.specs}
	for i, a := range cl.Agents {
		var c *nats.Conn
		err := a.Await(ctx, agents.Timeout, "a connection", func(context.Context) (err error) {
			c, err = nats.Connect("nats://"+cl.specs[i].Client, nats.DontRandomize(), nats.IgnoreDiscoveredServers(), nats.MaxReconnects(-1),
				nats.ReconnectWait(100*time.Millisecond), nats.ReconnectBufSize(-1), nats.Timeout(time.Second))
			return err
		})
		if err != nil {
			s.close()
			return nil, err
		}
		s.conns = append(s.conns, c)
		js, err := jetstream.New(c)
		if err != nil {
			s.close()
			return nil, err
		}
		s.js = append(s.js, js)
		s.buckets = append(s.buckets, make(map[string]jetstream.KeyValue))
	}
	return s, nil
}

// create creates buckets with three replicas whose reads go to the leader. By default,
// any replica would serve possibly stale reads.
func (s *natsStore) create(ctx context.Context, spaces []string) error {
	for _, space := range spaces {
		cfg := jetstream.StreamConfig{
			Name: "KV_" + space, Subjects: []string{"$KV." + space + ".>"}, Storage: jetstream.FileStorage, Replicas: members,
			MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, AllowRollup: true, DenyDelete: true, MaxMsgs: -1, MaxBytes: -1, MaxConsumers: -1,
		}
		// The cluster may not have formed yet.
		err := agents.Await(ctx, agents.Timeout, "bucket "+space, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			_, err := s.js[0].CreateOrUpdateStream(ctx, cfg)
			return err
		})
		if err != nil {
			return err
		}
		for i, js := range s.js {
			kv, err := js.KeyValue(ctx, space)
			if err != nil {
				return fmt.Errorf("bucket %s: %w", space, err)
			}
			s.buckets[i][space] = kv
		}
	}
	return nil
}

func (s *natsStore) put(ctx context.Context, at target, key string, value []byte) error {
	_, err := s.buckets[at.member][at.space].Put(ctx, key, value)
	return err
}

func (s *natsStore) get(ctx context.Context, at target, key string) ([]byte, error) {
	e, err := s.buckets[at.member][at.space].Get(ctx, key)
	if err != nil {
		return nil, err
	}
	return e.Value(), nil
}

func (s *natsStore) leader(ctx context.Context) (int, error) {
	stream, err := s.js[0].Stream(ctx, "KV_"+mainSpace)
	if err != nil {
		return 0, err
	}
	if cl := stream.CachedInfo().Cluster; cl != nil {
		for i, spec := range s.specs {
			if spec.Name == cl.Leader {
				return i, nil
			}
		}
	}
	return 0, errNoLeader
}

func (s *natsStore) locker(context.Context, int) (locker, error) { return nil, errUnsupported }

func (s *natsStore) close() {
	for _, c := range s.conns {
		c.Close()
	}
}

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/bench/peer/voter"
	"github.com/meshkv/meshkv/bench/secured"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// startMeshkv starts an agent that has the other servers as its seeds.
func startMeshkv(a *agents.Agent, s voter.Spec) error {
	for _, p := range s.Cluster {
		if p.Name != s.Name {
			a.Join = append(a.Join, p.Addr)
		}
	}
	return a.Start()
}

// startEndpoint starts an agent that serves the etcd protocol on its client address.
func startEndpoint(a *agents.Agent, s voter.Spec) error {
	a.API, a.Flags = "127.0.0.1:0", append(a.Flags, "--etcd", s.Client)
	return startMeshkv(a, s)
}

// A meshkvStore has a client and a set of keyspace handles for each member.
type meshkvStore struct {
	specs   []voter.Spec
	clients []*client.Client
	handles []map[string]client.Strong // by member, then name
}

func connectMeshkv(ctx context.Context, c *cluster) (store, error) {
	var token string
	err := c.Agents[0].Await(ctx, agents.Timeout, "an access token", func(ctx context.Context) (err error) {
		token, err = c.AccessToken(ctx, "bench")
		return err
	})
	if err != nil {
		return nil, err
	}
	// Calls fail immediately while the agent is down, so that callers can switch to another member.
	options := client.DialOptions{FailFast: true, MaxBackoff: 100 * time.Millisecond}
	s := &meshkvStore{specs: c.specs}
	for _, a := range c.Agents {
		var conn *client.Client
		// The access token may not have reached the agent yet.
		err := a.Await(ctx, agents.Timeout, "a connection", func(ctx context.Context) (err error) {
			conn, err = secured.Dial(ctx, a.API, token, options)
			return err
		})
		if err != nil {
			s.close()
			return nil, err
		}
		s.clients = append(s.clients, conn)
		s.handles = append(s.handles, make(map[string]client.Strong))
	}
	return s, nil
}

func (s *meshkvStore) create(ctx context.Context, spaces []string) error {
	for _, space := range spaces {
		// The cluster may not have formed yet.
		err := agents.Await(ctx, agents.Timeout, "keyspace "+space, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, opTimeout)
			defer cancel()
			return s.clients[0].CreateKeyspace(ctx, client.KeyspaceSpec{Name: space, Mode: "strong", Voters: members})
		})
		if err != nil {
			return err
		}
		for i, c := range s.clients {
			h, err := c.Strong(ctx, space)
			if err != nil {
				return fmt.Errorf("keyspace %s: %w", space, err)
			}
			s.handles[i][space] = h
		}
	}
	return nil
}

func (s *meshkvStore) put(ctx context.Context, at target, key string, value []byte) error {
	_, err := s.handles[at.member][at.space].Put(ctx, key, value, nil)
	return err
}

func (s *meshkvStore) get(ctx context.Context, at target, key string) ([]byte, error) {
	e, err := s.handles[at.member][at.space].Get(ctx, key, nil)
	return e.Value, err
}

func (s *meshkvStore) leader(ctx context.Context) (int, error) {
	info, err := s.clients[0].StrongInfo(ctx, mainSpace)
	if err != nil {
		return 0, err
	}
	for i, spec := range s.specs {
		if spec.Name == info.Leader {
			return i, nil
		}
	}
	return 0, errNoLeader
}

func (s *meshkvStore) locker(ctx context.Context, member int) (locker, error) {
	h := s.handles[member][mainSpace]
	session, err := h.NewSession(ctx, nil)
	if err != nil {
		return nil, err
	}
	return &meshkvLocker{h, session}, nil
}

func (s *meshkvStore) close() {
	for _, c := range s.clients {
		c.Close()
	}
}

type meshkvLocker struct {
	strong  client.Strong
	session client.Session
}

func (l *meshkvLocker) lock(ctx context.Context, name string) (func(context.Context) error, error) {
	held, err := l.strong.Lock(ctx, name, &client.LockOptions{Session: l.session})
	if err != nil {
		return nil, err
	}
	return held.Unlock, nil
}

func (l *meshkvLocker) close() {
	ctx, cancel := context.WithTimeout(context.Background(), opTimeout)
	defer cancel()
	l.session.Close(ctx) // on failure, the session expires
}

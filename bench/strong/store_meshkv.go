package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/bench/peer/voter"
	"github.com/meshkv/meshkv/bench/secured"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

func meshkvArgs(s voter.Spec) []string {
	var names, others []string
	for _, p := range s.Cluster {
		names = append(names, p.Name)
		if p.Name != s.Name {
			others = append(others, p.Addr)
		}
	}
	return []string{
		"agent", "--name", s.Name, "--data-dir", s.Dir, "--bind", s.Peer, "--http", s.Client, "--join", strings.Join(others, ","),
		"--server", "--bootstrap-servers", strings.Join(names, ","),
	}
}

// endpointArgs returns the arguments of an agent that serves the etcd protocol on its
// client address.
func endpointArgs(s voter.Spec) []string {
	etcd := s.Client
	s.Client = "127.0.0.1:0"
	return append(meshkvArgs(s), "--etcd", etcd)
}

// A meshkvStore has a client and a set of keyspace handles for each member.
type meshkvStore struct {
	specs   []voter.Spec
	clients []*client.Client
	handles []map[string]client.Strong // by member, then name
}

func connectMeshkv(ctx context.Context, specs []voter.Spec) (store, error) {
	return connectWith(ctx, specs, "")
}

func connectSecured(ctx context.Context, specs []voter.Spec) (store, error) {
	token, err := secured.Token(ctx, specs[0].Dir)
	if err != nil {
		return nil, err
	}
	return connectWith(ctx, specs, token)
}

// connectWith connects with an access token, which is empty for an open cluster.
func connectWith(ctx context.Context, specs []voter.Spec, token string) (store, error) {
	s := &meshkvStore{specs: specs}
	for _, spec := range specs {
		c, err := dialMeshkv(ctx, spec, token)
		if err != nil {
			s.close()
			return nil, err
		}
		s.clients = append(s.clients, c)
		s.handles = append(s.handles, make(map[string]client.Strong))
	}
	return s, nil
}

// dialMeshkv retries until the agent accepts a connection. The client fails calls
// immediately while its agent is down, so that callers can switch to another member.
func dialMeshkv(ctx context.Context, spec voter.Spec, token string) (*client.Client, error) {
	for {
		c, err := secured.Dial(ctx, spec.Client, token, client.DialOptions{FailFast: true, MaxBackoff: 100 * time.Millisecond})
		if err == nil {
			return c, nil
		}
		if wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return nil, err
		}
	}
}

func (s *meshkvStore) create(ctx context.Context, spaces []string) error {
	for _, space := range spaces {
		for {
			attemptCtx, cancel := context.WithTimeout(ctx, opTimeout)
			err := s.clients[0].CreateKeyspace(attemptCtx, client.KeyspaceSpec{Name: space, Mode: "strong", Voters: members})
			cancel()
			if err == nil {
				break
			}
			if wait.Sleep(ctx, 20*time.Millisecond) != nil { // the cluster may not have formed yet
				return fmt.Errorf("keyspace %s: %w", space, err)
			}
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

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/meshkv/meshkv/bench/peer/voter"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// An etcdStore has a client for each member.
type etcdStore struct{ clients []*clientv3.Client }

func connectEtcd(ctx context.Context, c *cluster) (store, error) {
	return dialEtcd(ctx, c.specs, func(spec voter.Spec) (string, *tls.Config, error) { return spec.Client, nil, nil })
}

// connectSecuredEtcd connects with TLS, trusting each member's self-signed certificate.
func connectSecuredEtcd(ctx context.Context, c *cluster) (store, error) {
	return dialEtcd(ctx, c.specs, func(spec voter.Spec) (string, *tls.Config, error) {
		roots := x509.NewCertPool()
		err := agents.Await(ctx, agents.Timeout, "the certificate of "+spec.Name, func(context.Context) error {
			text, err := os.ReadFile(filepath.Join(spec.Dir, "fixtures", "client", "cert.pem"))
			if err == nil && !roots.AppendCertsFromPEM(text) {
				err = errors.New("the file is incomplete")
			}
			return err
		})
		return "https://" + spec.Client, &tls.Config{RootCAs: roots}, err
	})
}

// dialEtcd connects to each member, using the endpoint and TLS configuration that at
// returns for it.
func dialEtcd(ctx context.Context, specs []voter.Spec, at func(voter.Spec) (string, *tls.Config, error)) (store, error) {
	s := &etcdStore{}
	for _, spec := range specs {
		endpoint, secured, err := at(spec)
		if err != nil {
			s.close()
			return nil, err
		}
		c, err := clientv3.New(clientv3.Config{
			Endpoints: []string{endpoint}, TLS: secured, DialTimeout: 5 * time.Second, Logger: zap.NewNop(), Context: context.WithoutCancel(ctx),
			BackoffWaitBetween: 25 * time.Millisecond,
		})
		if err != nil {
			s.close()
			return nil, err
		}
		s.clients = append(s.clients, c)
	}
	return s, nil
}

func (s *etcdStore) create(_ context.Context, spaces []string) error {
	if len(spaces) > 1 {
		return errUnsupported
	}
	return nil
}

func (s *etcdStore) put(ctx context.Context, at target, key string, value []byte) error {
	_, err := s.clients[at.member].Put(ctx, key, string(value))
	return err
}

func (s *etcdStore) get(ctx context.Context, at target, key string) ([]byte, error) {
	r, err := s.clients[at.member].Get(ctx, key)
	if err != nil {
		return nil, err
	}
	if len(r.Kvs) == 0 {
		return nil, fmt.Errorf("key %s not found", key)
	}
	return r.Kvs[0].Value, nil
}

func (s *etcdStore) leader(ctx context.Context) (int, error) {
	for i, c := range s.clients {
		r, err := c.Status(ctx, c.Endpoints()[0])
		if err != nil {
			return 0, err
		}
		if r.Leader == r.Header.MemberId {
			return i, nil
		}
	}
	return 0, errNoLeader
}

func (s *etcdStore) locker(ctx context.Context, member int) (locker, error) {
	session, err := concurrency.NewSession(s.clients[member], concurrency.WithTTL(15), concurrency.WithContext(context.WithoutCancel(ctx)))
	if err != nil {
		return nil, err
	}
	return etcdLocker{session}, nil
}

func (s *etcdStore) close() {
	for _, c := range s.clients {
		c.Close()
	}
}

type etcdLocker struct{ session *concurrency.Session }

func (l etcdLocker) lock(ctx context.Context, name string) (func(context.Context) error, error) {
	m := concurrency.NewMutex(l.session, "lock/"+name)
	if err := m.Lock(ctx); err != nil {
		return nil, err
	}
	return m.Unlock, nil
}

func (l etcdLocker) close() { l.session.Close() }

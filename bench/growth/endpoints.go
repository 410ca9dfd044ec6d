package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/etcd"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/redis"
)

// readRESP reads and discards one reply of the Redis protocol, unless it is an error.
func readRESP(in *bufio.Reader) error {
	line, err := in.ReadString('\n')
	if err != nil {
		return err
	}
	text := strings.TrimSpace(line[1:])
	n, _ := strconv.Atoi(text) // 0 if the line has no length
	switch {
	case line[0] == '-':
		return errors.New(text)
	case line[0] == '$' && n >= 0:
		return errorOf(in.Discard(n + len("\r\n")))
	case line[0] == '*':
		for ; n > 0 && err == nil; n-- {
			err = readRESP(in)
		}
	}
	return err
}

func redisOperations(ctx context.Context, s *server, n int) (operations []operation, err error) {
	ks, err := s.Keyspace(ctx, redis.DefaultKeyspace)
	if err != nil {
		return nil, err
	}
	e, err := redis.NewServer(s.API(), redis.Options{Strong: [16]bool{1: true}})
	if err != nil {
		return nil, err
	}
	addr, err := s.serve(ctx, e)
	if err != nil {
		return nil, err
	}
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	s.cleanups = append(s.cleanups, func() { conn.Close() })
	in := bufio.NewReader(conn)
	// add adds an operation for each list of commands. In the commands, @ stands for an item.
	add := func(units int, lists ...string) {
		for _, list := range lists {
			operations = append(operations, operation{list, units, func(i int) error {
				_, err := io.WriteString(conn, strings.NewReplacer("; ", "\r\n", "@", scattered(i, n)).Replace(list)+"\r\n")
				for range strings.SplitSeq(list, ";") {
					err = errors.Join(err, readRESP(in))
				}
				return err
			}})
		}
	}
	add(0, "GET @", "MGET @ @", "STRLEN @", "EXISTS set", "TYPE set", "TTL set", "MEMORY USAGE @", "DBSIZE", "RANDOMKEY", "SCAN 0", "KEYS @*", "INFO",
		"SCARD set", "SISMEMBER set @", "SMISMEMBER set @ @", "SRANDMEMBER set", "SRANDMEMBER set 10", "SSCAN set 0", "SINTER set small", "SDIFF small set",
		"HLEN hash", "HGET hash @", "HMGET hash @ @", "HEXISTS hash @", "HSTRLEN hash @", "HSCAN hash 0")
	add(n, "KEYS *", "SMEMBERS set", "SUNION set small", "SDIFF set small", "HGETALL hash", "HKEYS hash", "HVALS hash")
	add(0, "SET @ v", "SET @ v EX 3600", "MSET @ v other v", "GETSET @ v", "GETEX @ EX 3600", "INCR number", "DEL @; SET @ v", "MULTI; SET @ v; EXEC",
		"SADD set @", "SREM set @; SADD set @", "HSET hash @ v", "HDEL hash @; HSET hash @ v", "EXPIRE set 3600", "EXPIRE hash 3600; PERSIST hash",
		"SELECT 1; GET @", "SELECT 1; DBSIZE", "SELECT 1; SCAN 0", "SELECT 1; RANDOMKEY", "SELECT 1; SET @ v XX EX 3600", "SELECT 1; INCR number",
		"SELECT 1; WATCH @; MULTI; APPEND @ v; EXEC", `SELECT 1; EVAL "return redis.call('GET', KEYS[1])" 1 @`)
	return operations, errors.Join(
		errorOf(s.strongKeyspace(ctx, redis.DefaultKeyspace+"-1", n)),
		fill(ctx, ks, client.Change{Verb: client.VerbPut, Value: value}, n),
		fill(ctx, ks, client.Change{Verb: client.VerbSetAdd, Key: "set"}, n),
		fill(ctx, ks, client.Change{Verb: client.VerbSetAdd, Key: "small"}, 10),
		fill(ctx, ks, client.Change{Verb: client.VerbMapPut, Key: "hash", Value: value}, n))
}

func etcdOperations(ctx context.Context, s *server, n int) ([]operation, error) {
	if _, err := s.strongKeyspace(ctx, "etcd", n); err != nil {
		return nil, err
	}
	addr, err := s.serve(ctx, etcd.New(etcd.Options{
		API: s.API(), Cluster: s.Node, Keyspace: "etcd", ClusterID: s.ClusterID(), Name: s.Name(), Logger: slog.New(slog.DiscardHandler),
	}))
	if err != nil {
		return nil, err
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	s.cleanups = append(s.cleanups, func() { c.Close() })
	lease, err := c.Grant(ctx, 3600)
	if err != nil {
		return nil, err
	}
	leases := n / itemsPerLock
	list := func(options ...clientv3.OpOption) func(int) error {
		return func(int) error { return errorOf(c.Get(ctx, "item/", append(options, clientv3.WithPrefix())...)) }
	}
	return []operation{
		{"Get", 0, func(i int) error { return errorOf(c.Get(ctx, scattered(i, n))) }},
		{"Get 10", 0, list(clientv3.WithLimit(10))},
		{"Get 10 at an earlier revision", 0, func(i int) error {
			put, err := c.Put(ctx, scattered(i, n), "v")
			return then(err, func() error { return list(clientv3.WithLimit(10), clientv3.WithRev(put.Header.Revision-1))(i) })
		}},
		{"count", 0, list(clientv3.WithCountOnly())},
		{"Get all", n, list()},
		{"Get the newest", n, list(clientv3.WithLastRev()...)},
		{"Put", 0, func(i int) error { return errorOf(c.Put(ctx, scattered(i, n), "v", clientv3.WithLease(lease.ID))) }},
		{"Txn", 0, func(i int) error {
			key := scattered(i, n)
			return errorOf(c.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), ">", 0)).Then(clientv3.OpPut(key, "v")).Commit())
		}},
		{"Delete and Put", 0, func(i int) error {
			return then(errorOf(c.Delete(ctx, scattered(i, n), clientv3.WithPrefix())), func() error { return errorOf(c.Put(ctx, scattered(i, n), "v")) })
		}},
		{"Watch", 0, func(i int) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			created := <-c.Watch(ctx, "item/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
			return created.Err()
		}},
		{"Grant and Revoke", 0, func(int) error {
			lease, err := c.Grant(ctx, 3600)
			return then(err, func() error { return errorOf(c.Revoke(ctx, lease.ID)) })
		}},
		{"KeepAlive", 0, func(int) error { return errorOf(c.KeepAliveOnce(ctx, lease.ID)) }},
		{"TimeToLive", 0, func(int) error { return errorOf(c.TimeToLive(ctx, lease.ID)) }},
		{"Leases", leases, func(int) error { return errorOf(c.Leases(ctx)) }},
		{"Status", 0, func(int) error { return errorOf(c.Status(ctx, addr)) }},
	}, inParallel(leases, func(int) error { return errorOf(c.Grant(ctx, 3600)) })
}

func consulOperations(ctx context.Context, s *server, n int) (operations []operation, err error) {
	if _, err := s.strongKeyspace(ctx, consul.DefaultKeyspace, n); err != nil {
		return nil, err
	}
	e, err := consul.New(s.Node, consul.Options{Keyspace: consul.DefaultKeyspace, Datacenter: "dc1", Domain: "consul", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	addr, err := s.serve(ctx, e)
	if err != nil {
		return nil, err
	}
	web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
	s.cleanups = append(s.cleanups, web.CloseIdleConnections)
	services := n / itemsPerLock / 2
	// send executes a request of the form "METHOD PATH [BODY]". In it, @ stands for an item, # for a
	// service, and $ for the ID in the previous response.
	send := func(request string, i int, previous []byte) (response []byte, err error) {
		_, id, _ := strings.Cut(string(previous), `"ID":"`)
		id, _, _ = strings.Cut(id, `"`)
		parts := strings.SplitN(strings.NewReplacer("@", scattered(i, n), "#", fmt.Sprint("s", i%services), "$", id).Replace(request)+" ", " ", 3)
		req, err := http.NewRequestWithContext(ctx, parts[0], "http://"+addr+"/v1/"+parts[1], strings.NewReader(parts[2]))
		if err != nil {
			return nil, err
		}
		resp, err := web.Do(req)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		if response, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", resp.Status, response)
		}
		return response, err
	}
	add := func(units int, name string, requests ...string) {
		operations = append(operations, operation{name, units, func(i int) (err error) {
			var response []byte
			for _, request := range requests {
				if response, err = send(request, i, response); err != nil {
					break
				}
			}
			return err
		}})
	}
	const (
		register = `PUT agent/service/register {"Name":"#","Port":80,"Check":{"TTL":"1h","Status":"passing"}}`
		session  = `PUT session/create {"TTL":"1h"}`
	)
	for _, path := range []string{"kv/@", "kv/@?recurse", "kv/?keys&separator=/", "health/service/#", "health/checks/#", "catalog/service/#",
		"agent/service/#", "agent/health/service/id/#", "agent/health/service/name/#", "catalog/nodes", "agent/self", "status/leader"} {
		add(0, path, "GET "+path)
	}
	add(n, "kv/?recurse", "GET kv/?recurse")
	for _, path := range []string{"catalog/services", "catalog/node/growth", "health/node/growth", "health/state/any", "agent/services", "agent/checks", "session/list"} {
		add(services, path, "GET "+path)
	}
	add(0, "put a key", "PUT kv/@ v")
	add(0, "delete and put a key", "DELETE kv/@?recurse", "PUT kv/@?cas=0 v")
	add(0, "txn", `PUT txn [{"KV":{"Verb":"set","Key":"@","Value":"dg=="}}]`)
	add(0, "create, renew and destroy a session", session, "PUT session/renew/$", "GET session/info/$", "PUT session/destroy/$")
	add(0, "change a check", "PUT agent/check/warn/service:#", "PUT agent/check/pass/service:#")
	add(0, "deregister and register a service", "PUT agent/service/deregister/#", register)
	add(0, "change a check and read it", "PUT agent/check/warn/service:#", "GET health/service/#", "PUT agent/check/pass/service:#")
	return operations, inParallel(services, func(i int) error { return errors.Join(errorOf(send(register, i, nil)), errorOf(send(session, i, nil))) })
}

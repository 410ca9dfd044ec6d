package main

import (
	"context"
	"log"
	"net"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/meshkv/meshkv/etcd"
	"github.com/meshkv/meshkv/node"
)

// host uses etcd's client 3.7 against meshkv's etcd endpoint, both compiled with the API 3.7.
func host(ctx context.Context, n *node.Node) {
	ln := must(net.Listen("tcp", "127.0.0.1:0"))
	server := etcd.New(etcd.Options{API: n.API(), Cluster: n, Keyspace: "strong", ClusterID: n.ClusterID(), Name: n.Name()})
	go server.Serve(ln)
	defer server.Stop(ctx)

	c := must(clientv3.New(clientv3.Config{Endpoints: []string{ln.Addr().String()}}))
	defer c.Close()
	session := must(concurrency.NewSession(c))
	defer session.Close()
	check(concurrency.NewMutex(session, "lock").Lock(ctx))
	got := must(clientv3.GetStreamToGetResponse(must(c.GetStream(ctx, "key")))) // calls RangeStream
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "value" {
		log.Panicf("got %v, want the key's value", got.Kvs)
	}
}

package etcd_test

import (
	"context"
	"log"
	"net"

	"github.com/meshkv/meshkv/etcd"
	"github.com/meshkv/meshkv/node"
)

// This example serves the strong keyspace "etcd" of an embedded node.
func Example() {
	ln, err := net.Listen("tcp", "127.0.0.1:2379")
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{Name: "n1", HTTP: "off", Server: true, BootstrapServers: []string{"n1"}, Roles: []string{etcd.Role(ln.Addr())}})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)

	server := etcd.New(etcd.Options{API: n.API(), Cluster: n, Keyspace: "etcd", ClusterID: n.ClusterID(), Name: n.Name()})
	defer server.Stop(ctx)
	log.Print(server.Serve(ln))
}

package main

import (
	"cmp"
	"log/slog"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/etcd"
	"github.com/meshkv/meshkv/node"
)

// etcdSettings are those of the address for clients of etcd.
type etcdSettings struct {
	addr     string
	keyspace string
}

func (s *etcdSettings) flags(f *pflag.FlagSet) {
	f.StringVar(&s.addr, "etcd", "", "HOST:PORT for clients of etcd v3 (default: none)")
	f.StringVar(&s.keyspace, "etcd-keyspace", "", "KS that clients of etcd use, a strong one that comes into being when it is first needed (default: etcd)")
}

// strong are the keyspaces that are strong because clients of etcd use them.
func (s *etcdSettings) strong() []string {
	if s.addr == "" {
		return nil
	}
	return []string{s.keyspace}
}

// listen takes the address of --etcd before the node starts, which tells others of it. Without the flag there is no door.
func (s *etcdSettings) listen(sys system, of *settings) (*door, error) {
	if s.addr == "" {
		return nil, nil
	}
	s.keyspace = cmp.Or(s.keyspace, "etcd")
	if err := client.CheckKeyspaceName(s.keyspace); err != nil || strings.HasPrefix(s.keyspace, "_") {
		return nil, usagef("--etcd-keyspace %q: use 1 to 63 of a-z 0-9 . _ -, beginning with a letter or digit", printable(s.keyspace))
	}
	d, err := openDoor(sys, "etcd", s.addr, of)
	if err != nil {
		return nil, err
	}
	of.roles = append(of.roles, etcd.Role(d.listener.Addr()))
	return d, nil
}

// serve lets clients of etcd in.
func (s *etcdSettings) serve(d *door, beside *sync.WaitGroup, n *node.Node, log *slog.Logger) {
	if d == nil {
		return
	}
	d.serve(beside, etcd.New(etcd.Options{
		API: n.API(), Cluster: n, Keyspace: s.keyspace, ClusterID: n.ClusterID(), Name: n.Name(), Logger: log,
	}), log)
}

package agent

import (
	"cmp"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/endpoint/etcd"
)

// listenEtcd binds the etcd endpoint, or returns nil if the endpoint is disabled. It
// adds the endpoint's address to s.Roles, the labels that the node announces to its
// peers, so it must run before the node starts.
func listenEtcd(sys System, s *Settings) (*endpoint, error) {
	if s.Etcd.Addr == "" {
		return nil, nil
	}
	s.Etcd.Keyspace = cmp.Or(s.Etcd.Keyspace, "etcd")
	if err := checkEndpointKeyspace("etcd", s.Etcd.Keyspace, ""); err != nil {
		return nil, err
	}
	if s.EtcdMaxTxnOps < 0 || s.EtcdMaxTxnOps > client.MaxTxnOps {
		return nil, usererr.Usagef("--etcd-max-txn-ops %d: use a number from 1 to %d", s.EtcdMaxTxnOps, client.MaxTxnOps)
	}
	e, err := openEndpoint(sys, "etcd", s.Etcd.Addr, s)
	if err != nil {
		return nil, err
	}
	s.Roles = append(s.Roles, etcd.Role(e.listener.Addr()))
	return e, nil
}

// serveEtcd starts serving etcd clients, if the endpoint is enabled.
func (a *Agent) serveEtcd() {
	if a.etcd == nil {
		return
	}
	n := a.node
	a.etcd.serve(&a.wg, etcd.New(etcd.Options{
		API: n.API(), Cluster: n, Keyspace: a.settings.Etcd.Keyspace, ClusterID: n.ClusterID(), Name: n.Name(), Logger: a.log,
		MaxTxnOps: a.settings.EtcdMaxTxnOps,
	}), a.log)
}

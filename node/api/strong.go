package api

import (
	"context"

	"github.com/meshkv/meshkv/client"
)

// strongKeyspaceOf returns the HTTP API's description of a strong keyspace, including
// its voters and leader.
func strongKeyspaceOf(info client.KeyspaceInfo, group client.StrongInfo) strongKeyspaceJSON {
	voters := make([]string, len(group.Voters))
	for i, v := range group.Voters {
		voters[i] = v.Server
	}
	return strongKeyspaceJSON{info.Name, info.Mode, append([]string{}, info.Members...), info.Keys, info.Bytes, info.Digest, voters, group.Leader, info.SizeUnknown}
}

// StrongCall implements client.StrongCaller.
func (s *Server) StrongCall(ctx context.Context, keyspace string, call *client.StrongCall) (client.StrongReply, error) {
	return client.WholeEvents(call, func(call *client.StrongCall) (client.StrongReply, error) {
		r, err := s.Call(ctx, &client.Call{Op: client.OpStrong, Keyspace: keyspace, Strong: call})
		reply, _ := r.Document.(client.StrongReply)
		return reply, err
	})
}

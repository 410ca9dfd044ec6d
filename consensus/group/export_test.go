package group

import "github.com/hashicorp/raft"

// VerifyLeader calls raft.VerifyLeader, as a naive linearizable read would, and returns
// the future without waiting.
func VerifyLeader(g *Group) raft.Future { return g.raft.VerifyLeader() }

// TransferTo starts a leadership transfer to s without waiting for it.
func TransferTo(g *Group, s Server) {
	g.raft.LeadershipTransferToServer(raft.ServerID(s.ID), raft.ServerAddress(s.Addr))
}

// Apply passes cmd to Raft without checking leadership or waiting. It simulates a
// proposal whose leadership check has just passed.
func Apply(g *Group, cmd []byte) { g.raft.Apply(cmd, 0) }

// RaiseTerm moves s to the next term with a vote request that reaches no other replica.
func RaiseTerm(from *Group, s Server) error {
	req := raft.RequestVoteRequest{RPCHeader: from.appendRequest(0).RPCHeader, Term: from.raft.CurrentTerm() + 1, LeadershipTransfer: true}
	return from.transport.RequestVote(raft.ServerID(s.ID), raft.ServerAddress(s.Addr), &req, new(raft.RequestVoteResponse))
}

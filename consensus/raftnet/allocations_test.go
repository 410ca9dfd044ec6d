package raftnet

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/testutil/alloctest"
)

func TestAllocationsOfAppendEntriesCodec(t *testing.T) {
	request := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a/1"), Addr: []byte("a")}, Term: 2}
	for i := range uint64(16) {
		request.Entries = append(request.Entries, &raft.Log{Index: 1 + i, Term: 2, Data: make([]byte, 100), AppendedAt: time.Unix(1, 0)})
	}
	buf := make([]byte, 0, 4096)
	alloctest.AtMost(t, "encode a request with 16 entries", 0, func() error {
		buf = encode(buf[:0], request, (*coder).append)
		return nil
	})
	alloctest.AtMost(t, "decode the request", 6, func() error {
		return decode(buf, new(raft.AppendEntriesRequest), (*coder).append)
	})

	response := &raft.AppendEntriesResponse{Term: 2, LastLog: 16, Success: true}
	alloctest.AtMost(t, "encode a response", 0, func() error {
		buf = encode(buf[:0], response, (*coder).appendAnswer)
		return nil
	})
	alloctest.AtMost(t, "decode the response", 0, func() error { return decode(buf, response, (*coder).appendAnswer) })
}

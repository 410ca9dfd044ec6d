package client

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/testutil/alloctest"
)

func TestAllocationsOfCallCodec(t *testing.T) {
	entry := Entry{Key: "some/key", Value: make([]byte, 100)}
	for _, c := range []struct {
		name                                                   string
		call                                                   Call
		reply                                                  Reply
		encodeRequest, decodeRequest, encodeReply, decodeReply int
	}{
		{
			name: "Put", call: Call{Op: OpPut, Keyspace: "space", Key: entry.Key, Value: entry.Value},
			encodeRequest: 0, decodeRequest: 3, encodeReply: 0, decodeReply: 1,
		},
		{
			name: "Get", call: Call{Op: OpGet, Keyspace: "space", Key: entry.Key}, reply: Reply{Entry: entry},
			encodeRequest: 0, decodeRequest: 3, encodeReply: 0, decodeReply: 3,
		},
	} {
		request, reply := make([]byte, 0, 1024), make([]byte, 0, 1024)
		alloctest.AtMost(t, c.name+": encode the request", c.encodeRequest, func() (err error) {
			request, err = c.call.AppendRequest(request[:0], wire.Head{ID: 7, Timeout: time.Second})
			return err
		})
		var decoded Call
		alloctest.AtMost(t, c.name+": decode the request", c.decodeRequest, func() error {
			decoded = Call{}
			_, err := decoded.ReadRequest(request[wire.HeaderBytes:])
			return err
		})
		alloctest.AtMost(t, c.name+": encode the reply", c.encodeReply, func() (err error) {
			reply, err = c.reply.AppendReply(reply[:0], 7, &decoded)
			return err
		})
		alloctest.AtMost(t, c.name+": decode the reply", c.decodeReply, func() error {
			_, err := readReply(reply[wire.HeaderBytes:], &c.call)
			return err
		})
	}
}

func TestAllocationsOfEventCodec(t *testing.T) {
	event := Event{Type: EventPut, Cursor: "some-cursor", Entry: Entry{Key: "some/key", Value: make([]byte, 100)}}
	frame := make([]byte, 0, 1024)
	alloctest.AtMost(t, "encode", 0, func() error {
		frame = event.AppendReply(frame[:0], 7)
		return nil
	})
	alloctest.AtMost(t, "decode", 5, func() error {
		d := newDecoder(frame[wire.HeaderBytes:])
		_, _, d.left = d.ReplyHead()
		_, err := readEvents(&d)
		return err
	})
}

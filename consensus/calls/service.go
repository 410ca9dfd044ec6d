package calls

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

// A service is one connection of a server.
type service struct {
	*side
	server *Server
	ctx    context.Context // of all calls; ends with the connection
	work   sync.WaitGroup  // calls of the handler
	last   uint64          // call; owned by read

	// Protected by the Sender's lock. The calls are counted by side.open.
	running map[uint64]context.CancelFunc // those that no Sequencer took
	bytes   int                           // the bodies of all
}

// read starts calls until an error, which it returns.
func (v *service) read(conn net.Conn) error {
	in := v.side.reader(conn)
	for {
		f, owned, err := in.next()
		if err != nil {
			return err
		}
		switch f.kind {
		case frameRequest:
			if f.call <= v.last {
				return ErrMalformed
			}
			v.last = f.call
			if err := v.start(f, owned); err != nil {
				return err
			}
		case frameCancel:
			v.Lock()
			if cancel := v.running[f.call]; cancel != nil {
				cancel()
			}
			v.Unlock()
		case framePing:
			v.answerPing()
		case framePong, frameVoid:
		default:
			return ErrMalformed
		}
	}
}

// start has the handler carry out a call, or refuses it for overload. The error is that of the connection.
func (v *service) start(f frame, owned bool) error {
	call, kind, group, body := f.call, f.ask, string(f.group), f.body // and not f, which would escape
	v.Lock()
	if v.open >= v.server.opt.MaxCalls || v.bytes >= v.server.opt.MaxBytes {
		v.Unlock()
		v.server.Stats.Overloaded.Add(1)
		// This waits for room, and all later calls wait behind it: the server does not read
		// from a client that does not read its answers.
		_, err := v.Send(v.ctx, false, func(b []byte) []byte { return appendFrame(b, frameOverload, call, nil, "") })
		return err
	}
	size := len(body)
	v.bytes += size
	v.opened()
	v.Unlock()
	v.server.Stats.Calls.Add(1)
	answer := func(answer []byte, err error) { v.answer(call, size, answer, err) }
	if s, ok := v.server.handler.(Sequencer); ok && s.Take(group, kind, body, answer) {
		return nil
	}
	if !owned {
		body = bytes.Clone(body)
	}
	var ctx context.Context
	var cancel context.CancelFunc
	if f.timeout > 0 {
		ctx, cancel = context.WithTimeout(v.ctx, f.timeout)
	} else {
		ctx, cancel = context.WithCancel(v.ctx)
	}
	v.Lock()
	v.running[call] = cancel
	v.Unlock()
	v.work.Go(func() {
		defer cancel()
		answer(v.server.handler.Serve(ctx, group, kind, body))
	})
	return nil
}

// answer queues the answer to a call whose body had size bytes, when there is room.
func (v *service) answer(call uint64, size int, answer []byte, err error) {
	if err == nil && len(answer) > MaxBody {
		err = fmt.Errorf("answer of %d bytes", len(answer))
	}
	if v.LockWithRoom(v.ctx) != nil { // the connection ended
		v.Lock()
	} else {
		v.Append(func(b []byte) []byte {
			if err != nil {
				return appendError(b, call, err)
			}
			return appendFrame(b, frameAnswer, call, nil, answer)
		})
	}
	delete(v.running, call)
	v.bytes -= size
	if v.open--; v.open == 0 { // of the client nothing more is to be heard
		v.busy = time.Time{}
	}
	v.UnlockWrite(v.open == 0)
}

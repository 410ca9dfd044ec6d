package detour

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"

	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
)

// After its handshake, a stream to a gateway starts with [id u64] [hops u8]. The gateway connects to
// the member with that ID, answers with one byte, which is the number of gateways on the path, and
// then copies data. It may use a gateway of its own if hops is not 0.

// ErrGateway means that a gateway closed a stream instead of connecting it to the member.
var ErrGateway = errors.New("the gateway cannot connect to the node")

// ThroughGateway asks the gateway at the other end of conn for a stream to the member with the
// given ID. The stream may pass maxHops gateways, including that one. ThroughGateway also returns
// the number of gateways on the path. If it fails, it closes conn.
func ThroughGateway(ctx context.Context, conn net.Conn, id uint64, maxHops byte) (_ net.Conn, hops byte, err error) {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	var answer [1]byte
	_, err = conn.Write(append(binary.BigEndian.AppendUint64(nil, id), maxHops-1))
	if err == nil {
		_, err = io.ReadFull(conn, answer[:])
	}
	if !stop() || err != nil {
		conn.Close()
		return nil, 0, ErrGateway
	}
	return &Conn{conn}, answer[0], nil
}

// A ConnectFunc opens a raw stream to the member with the given ID, through at most maxHops gateways.
type ConnectFunc func(ctx context.Context, id uint64, maxHops byte) (net.Conn, error)

// ServeGateway answers the request of [ThroughGateway] on conn, copies the stream, and closes conn.
// It returns only the error of connect.
func (c *Copier) ServeGateway(ctx context.Context, conn net.Conn, connect ConnectFunc) error {
	defer conn.Close()
	var request [8 + 1]byte
	if readRequest(conn, request[:]) != nil {
		return nil
	}
	other, err := connect(ctx, binary.BigEndian.Uint64(request[:]), min(request[8], gateways.MaxHops-1))
	if err != nil {
		return err
	}
	defer other.Close()
	defer context.AfterFunc(ctx, func() { other.Close() })()
	hops := byte(1)
	if _, detoured := other.(*Conn); detoured {
		hops++
	}
	if _, err := conn.Write([]byte{hops}); err == nil {
		c.Copy(conn, other)
	}
	return nil
}

// A DialFunc opens a stream through the i-th of several gateways, like [ThroughGateway].
type DialFunc func(ctx context.Context, i int) (_ net.Conn, hops byte, err error)

// DialFirst dials through n gateways at once, and returns the first stream that opens. It calls
// report, one call at a time, for that gateway and for each that has failed earlier.
func DialFirst(ctx context.Context, n int, dial DialFunc, report func(i int, reached bool)) (conn net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex // protects conn and err
	for i := range n {
		wg.Go(func() {
			c, _, dialErr := dial(ctx, i)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case conn == nil && dialErr == nil:
				conn, err = c, nil
				report(i, true)
				cancel()
			case conn == nil:
				err = dialErr
				report(i, false)
			case dialErr == nil:
				c.Close()
			}
		})
	}
	wg.Wait()
	return conn, err
}

// CountHops dials through n gateways at once, and closes the streams. It returns the number of
// gateways on each path, or 0 for a dial that failed.
func CountHops(ctx context.Context, n int, dial DialFunc) []byte {
	all := make([]byte, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if conn, hops, err := dial(ctx, i); err == nil {
				conn.Close()
				all[i] = hops
			}
		})
	}
	wg.Wait()
	return all
}

package node_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A recording captures the mesh traffic of its nodes, with one buffer per stream or
// packet.
type recording struct {
	mu      sync.Mutex // protects the fields below, and the buffers in sent
	sent    []*bytes.Buffer
	packets int
	plain   int // packets whose first byte marks them as unencrypted
}

func (r *recording) newBuffer() *bytes.Buffer {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := new(bytes.Buffer)
	r.sent = append(r.sent, b)
	return b
}

func (r *recording) record(b *bytes.Buffer, sent []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.Write(sent)
}

// has reports whether text occurs in the traffic.
func (r *recording) has(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.sent {
		if bytes.Contains(b.Bytes(), []byte(text)) {
			return true
		}
	}
	return false
}

// start starts a node whose mesh traffic is recorded.
func (r *recording) start(cluster *nodetest.Cluster, cfg node.Config) *nodetest.Machine {
	m := cluster.NewMachine(cfg)
	m.Config.Network = recordedHost{m.Host, r}
	m.Start()
	return m
}

type recordedHost struct {
	*testnet.Host
	r *recording
}

func (h recordedHost) ListenTCP(addr string) (net.Listener, error) {
	l, err := h.Host.ListenTCP(addr)
	return recordedListener{l, h.r}, err
}

func (h recordedHost) ListenUDP(addr string) (net.PacketConn, error) {
	c, err := h.Host.ListenUDP(addr)
	return recordedPackets{c, h.r}, err
}

func (h recordedHost) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.Host.DialTCP(ctx, addr)
	if err != nil {
		return nil, err
	}
	return recordedStream{c, h.r, h.r.newBuffer()}, nil
}

type recordedListener struct {
	net.Listener
	r *recording
}

func (l recordedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return recordedStream{c, l.r, l.r.newBuffer()}, nil
}

type recordedStream struct {
	net.Conn
	r    *recording
	sent *bytes.Buffer
}

func (s recordedStream) Write(b []byte) (int, error) {
	s.r.record(s.sent, b)
	return s.Conn.Write(b)
}

type recordedPackets struct {
	net.PacketConn
	r *recording
}

func (p recordedPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	p.r.mu.Lock()
	if p.r.packets++; b[0] != 0xD6 {
		p.r.plain++
	}
	p.r.mu.Unlock()
	p.r.record(p.r.newBuffer(), b)
	return p.PacketConn.WriteTo(b, to)
}

// TestSecuredTrafficIsEncrypted checks that node names, keyspace names, keys and values
// are readable in the traffic of an unsecured cluster, but not in that of a secured
// one.
func TestSecuredTrafficIsEncrypted(t *testing.T) {
	t.Parallel()
	for _, secured := range []bool{false, true} {
		nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
			var r recording
			a := r.start(cluster, node.Config{Name: "loquacious-1", Init: secured})
			join := a.JoinAddr(true)
			b := r.start(cluster, node.Config{Name: "loquacious-2", Join: []string{join}})
			mustPut(t, open(t, a, "endpoints"), "a-telling-key", "a telling value", nil)
			nodetest.Await(t, "the other node has it", func() bool { return value(open(t, b, "endpoints"), "a-telling-key") == "a telling value" })
			for _, text := range []string{"loquacious-1", "loquacious-2", "endpoints", "a-telling-key", "a telling value"} {
				if got := r.has(text); got == secured {
					t.Errorf("secured %v: the traffic has %q: %v", secured, text, got)
				}
			}
			plain := 0
			nodetest.Await(t, "the nodes send packets", func() bool {
				r.mu.Lock()
				defer r.mu.Unlock()
				plain = r.plain
				return r.packets > 0
			})
			if (plain == 0) != secured {
				t.Errorf("secured %v: %d plain packets", secured, plain)
			}
			if secured && (r.has(join[:30]) || r.has("PRIVATE KEY")) {
				t.Error("a secret was sent in plaintext")
			}
		})
	}
}

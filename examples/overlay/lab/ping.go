//go:build linux

package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
)

// pingSize is the ICMP payload size that fills the overlay's MTU, after the IP and ICMP
// headers.
const pingSize = OverlayMTU - 20 - 8

// A Ping is the result of pinging one target from one container.
type Ping struct {
	From, To string
	Expected bool // whether the target should be reachable
	Replied  bool
	RTT      time.Duration
	Err      error // set if the ping could not be sent; a timeout is not an error
}

// OK reports whether the ping had the expected result.
func (p Ping) OK() bool { return p.Err == nil && p.Replied == p.Expected }

// PingAll pings every other container and every host's gateway from each container on a
// live host, using packets that fill the MTU. It tries up to attempts times if the
// target should be reachable, and once otherwise.
func (s *State) PingAll(ctx context.Context, attempts int) []Ping {
	type target struct {
		name, host string
		ip         netip.Addr
	}
	live := map[string]bool{}
	var targets []target
	for _, h := range s.Hosts {
		live[h.Name] = h.Agent.Alive()
		targets = append(targets, target{h.Name, h.Name, h.Node().Gateway()})
	}
	for _, c := range s.Containers {
		targets = append(targets, target{c.Name, c.Host, c.IP})
	}

	results := make([][]Ping, len(s.Containers))
	var wg sync.WaitGroup
	for i, c := range s.Containers {
		if !live[c.Host] {
			continue
		}
		wg.Go(func() {
			for _, t := range targets {
				if t.name == c.Name {
					continue
				}
				p := Ping{From: c.Name, To: t.name}
				p.Expected = t.host == c.Host || live[t.host] && s.connected(c.Host, t.host)
				n := attempts
				if !p.Expected {
					n = 1
				}
				for range n {
					p.RTT, p.Err = ping(ctx, s.namespace(c.Name), t.ip, 500*time.Millisecond)
					p.Replied = p.Err == nil
					if errors.Is(p.Err, os.ErrDeadlineExceeded) {
						p.Err = nil
					}
					if p.Replied || p.Err != nil {
						break
					}
				}
				results[i] = append(results[i], p)
			}
		})
	}
	wg.Wait()
	var all []Ping
	for _, r := range results {
		all = append(all, r...)
	}
	return all
}

// ping sends one echo request from inside ns and returns the round-trip time. It
// returns os.ErrDeadlineExceeded if there is no reply.
func ping(ctx context.Context, ns netlab.Namespace, to netip.Addr, wait time.Duration) (time.Duration, error) {
	var conn *icmp.PacketConn
	err := ns.Do(func() (err error) {
		conn, err = icmp.ListenPacket("ip4:icmp", "0.0.0.0")
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("ping from %s: %w", ns.Name, err)
	}
	defer conn.Close()

	start := time.Now()
	deadline := start.Add(wait)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	if err := conn.SetDeadline(deadline); err != nil {
		return 0, err
	}
	// A namespace has only one request in flight at a time, so the ID is enough to tell
	// its reply from late replies to earlier requests.
	id := int(start.UnixNano()/1000) & 0xffff
	echo := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: id, Seq: 1, Data: make([]byte, pingSize)}}
	b, err := echo.Marshal(nil)
	if err != nil {
		return 0, err
	}
	if _, err := conn.WriteTo(b, &net.IPAddr{IP: to.AsSlice()}); err != nil {
		return 0, fmt.Errorf("ping from %s: %w", ns.Name, err)
	}
	buf := make([]byte, 2048)
	for {
		n, from, err := conn.ReadFrom(buf)
		if err != nil {
			return 0, err
		}
		m, err := icmp.ParseMessage(1, buf[:n])
		if err != nil || m.Type != ipv4.ICMPTypeEchoReply || from.String() != to.String() {
			continue
		}
		if e, ok := m.Body.(*icmp.Echo); ok && e.ID == id && len(e.Data) == pingSize {
			return time.Since(start), nil
		}
	}
}

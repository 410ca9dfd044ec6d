package kernel

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

const (
	pingInterval = 10 * time.Millisecond
	pingTimeout  = 2 * time.Second // after the last request
	echoHeaders  = ipv4.HeaderLen + 8
)

// Ping implements containernet.Prober.
func (linux) Ping(ctx context.Context, to netip.Addr, sizes []int) (rtts []time.Duration, err error) {
	rtts = make([]time.Duration, len(sizes))
	config := net.ListenConfig{Control: ipOption(unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)} // forbids fragmentation
	conn, err := config.ListenPacket(ctx, "ip4:1", "")
	if err != nil {
		return nil, fmt.Errorf("send a probe: %w", err)
	}
	defer conn.Close()
	payload := make([]byte, slices.Max(sizes)-echoHeaders)
	rand.Read(payload) // identifies the replies
	id := binary.BigEndian.Uint16(payload)
	if err := ipv4.NewPacketConn(conn).SetBPF(wireguard.EchoFilter(id)); err != nil {
		return nil, fmt.Errorf("send a probe: %w", err)
	}
	sent, reply, answered := make([]time.Time, len(sizes)), make([]byte, slices.Max(sizes)), 0
	for i, size := range sizes {
		request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: int(id), Seq: i, Data: payload[:size-echoHeaders]}}).Marshal(nil)
		if err = cmp.Or(err, ctx.Err(), conn.SetWriteDeadline(time.Now().Add(pingTimeout))); err != nil {
			return nil, err
		}
		sent[i] = time.Now()
		_, _ = conn.WriteTo(request, &net.IPAddr{IP: to.AsSlice()}) // an error such as EMSGSIZE means that the packet does not pass
		wait := pingInterval
		if i == len(sizes)-1 {
			wait = pingTimeout
		}
		for err := conn.SetReadDeadline(time.Now().Add(wait)); err == nil && answered < len(sizes); {
			var n int
			if n, _, err = conn.ReadFrom(reply); err != nil || n < 8 || reply[0] != byte(ipv4.ICMPTypeEchoReply) {
				continue
			}
			// Each request has its own number, so a late reply is timed from the right one.
			if seq := int(binary.BigEndian.Uint16(reply[6:])); seq <= i && rtts[seq] == 0 && bytes.Equal(reply[8:n], payload[:sizes[seq]-echoHeaders]) {
				rtts[seq], answered = max(time.Since(sent[seq]), 1), answered+1
			}
		}
	}
	return rtts, nil
}

func (linux) ListenDNS(ctx context.Context, addr netip.AddrPort) (*net.UDPConn, net.Listener, error) {
	config := net.ListenConfig{Control: ipOption(unix.IP_FREEBIND, 1)}
	udp, err := config.ListenPacket(ctx, "udp4", addr.String())
	if err != nil {
		return nil, nil, err
	}
	tcp, err := config.Listen(ctx, "tcp4", addr.String())
	if err != nil {
		udp.Close()
		return nil, nil, err
	}
	return udp.(*net.UDPConn), tcp, nil
}

// ipOption returns a Control function that sets a socket option.
func ipOption(option, value int) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var setErr error
		err := c.Control(func(fd uintptr) { setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, option, value) })
		return errors.Join(err, setErr)
	}
}

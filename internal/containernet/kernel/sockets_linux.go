package kernel

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	pingAttempts = 3
	pingTimeout  = 150 * time.Millisecond // of the first attempt; attempt N waits N times as long
	echoHeaders  = ipv4.HeaderLen + 8
)

// Ping implements containernet.Prober.
func (linux) Ping(ctx context.Context, to netip.Addr, size int) (rtt time.Duration, replied bool, err error) {
	dialer := net.Dialer{Control: ipOption(unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO)} // forbids fragmentation
	conn, err := dialer.DialContext(ctx, "ip4:1", to.String())
	if errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.ENETUNREACH) {
		return 0, false, nil
	} else if err != nil {
		return 0, false, fmt.Errorf("send a probe: %w", err)
	}
	defer conn.Close()
	payload := make([]byte, size-echoHeaders)
	rand.Read(payload) // identifies the reply
	request, err := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: int(payload[0])<<8 | int(payload[1]), Data: payload}}).Marshal(nil)
	if err != nil {
		return 0, false, err
	}
	reply := make([]byte, size)
	for attempt := 1; attempt <= pingAttempts && ctx.Err() == nil; attempt++ {
		start := time.Now()
		// Errors such as EMSGSIZE or an ICMP rejection mean that the packet does not pass.
		err := conn.SetDeadline(start.Add(time.Duration(attempt) * pingTimeout))
		if err == nil {
			_, err = conn.Write(request)
		}
		for err == nil {
			var n int
			n, _, err = conn.(*net.IPConn).ReadFrom(reply) // unlike Read, strips the IP header
			if err == nil && n == len(request) && reply[0] == byte(ipv4.ICMPTypeEchoReply) && bytes.HasSuffix(reply[:n], payload) {
				return time.Since(start), true, nil
			}
		}
	}
	return 0, false, ctx.Err()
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

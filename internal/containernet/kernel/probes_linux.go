package kernel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
)

const (
	// discardPort is the target of TCP probes. Applications do not listen there, so they never notice a probe.
	discardPort = 9
	// connectTimeout leaves time for one retransmission of the SYN, after a second.
	connectTimeout = 1500 * time.Millisecond
	queryAttempts  = 2
	queryTimeout   = 500 * time.Millisecond
)

// Connect implements containernet.ContainerProber.
func (linux) Connect(from containernet.Attachment, to netip.Addr) (answered bool, err error) {
	var fd int
	if err := inNamespace(from.Netns, func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		return err
	}); err != nil {
		return false, fmt.Errorf("open a socket: %w", err)
	}
	defer unix.Close(fd)
	// A firewall's ICMP rejection gives the same error as the target's reset. Only the error queue tells them apart.
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_RECVERR, 1); err != nil {
		return false, err
	}
	target := &unix.SockaddrInet4{Addr: to.As4(), Port: discardPort}
	for deadline := time.Now().Add(connectTimeout); time.Now().Before(deadline); {
		switch err := unix.Connect(fd, target); err { // a repeated call returns the result of the first
		case unix.EINPROGRESS, unix.EALREADY:
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, max(int(time.Until(deadline).Milliseconds()), 1))
		case unix.ECONNREFUSED:
			_, _, _, _, err := unix.Recvmsg(fd, make([]byte, 1), nil, unix.MSG_ERRQUEUE)
			return errors.Is(err, unix.EAGAIN), nil
		default:
			return err == nil, nil
		}
	}
	return false, nil
}

// Query implements containernet.ContainerProber.
func (linux) Query(ctx context.Context, from containernet.Attachment, server netip.Addr, name string) (addr netip.Addr, replied bool, err error) {
	var conn net.Conn
	if err := inNamespace(from.Netns, func() error {
		conn, _ = net.Dial("udp", netip.AddrPortFrom(server, 53).String()) // without a route, there is no reply
		return nil
	}); conn == nil {
		return addr, false, err
	}
	defer conn.Close()
	client := dns.Client{Timeout: queryTimeout}
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeA)
	for range queryAttempts {
		if reply, _, err := client.ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: conn}); err == nil {
			for _, record := range reply.Answer {
				if a, ok := record.(*dns.A); ok {
					addr, _ = netip.AddrFromSlice(a.A.To4())
				}
			}
			return addr, true, nil
		}
	}
	return addr, false, ctx.Err()
}

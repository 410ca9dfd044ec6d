package api

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// awaitsAck reports whether c has sent data that is not acknowledged, and has received no
// acknowledgment for d. A peer that merely does not read still acknowledges all that is sent.
func awaitsAck(c *net.TCPConn, d time.Duration) (waits bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // fails only on a closed connection, which ends the request
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		waits = err == nil && info.Unacked > 0 && int64(info.Last_ack_recv) >= d.Milliseconds()
	})
	return waits
}

//go:build !linux

package api

import (
	"net"
	"time"
)

// awaitsAck reports false. The system's retransmission timeout closes the connection instead.
func awaitsAck(*net.TCPConn, time.Duration) bool { return false }

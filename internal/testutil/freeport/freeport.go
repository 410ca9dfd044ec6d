// Package freeport finds free loopback ports for servers that are started later.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports are chosen from this range, which is below the kernel's ephemeral ports. An
// ephemeral port could be assigned to an outgoing connection before the server listens
// on it.
const lowest, highest = 10_000, 21_000

const (
	// A port looks free until its server has started, and again while the server restarts.
	// A process therefore reserves a port by binding the UDP port that is higher by
	// reservationOffset, which no other process can then bind.
	reservationOffset = highest - lowest
	// maxReservations is how many ports one process keeps reserved. Beyond that, it
	// releases the oldest.
	maxReservations = 2000
)

// reservations is global because a reservation lasts until the process exits.
var reservations struct {
	sync.Mutex
	sockets []net.PacketConn // oldest first
}

// Addrs returns n distinct loopback addresses that are free for both TCP and UDP. It
// reserves them, so that no later call in any process returns them while this process
// runs.
func Addrs(n int) (addrs []string, err error) {
	port := lowest + rand.IntN(highest-lowest)
	for range highest - lowest {
		if len(addrs) == n {
			return addrs, nil
		}
		if port++; port >= highest {
			port = lowest
		}
		if reserve(port) {
			addrs = append(addrs, loopback(port))
		}
	}
	return nil, errors.New("not enough free ports")
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// reserve reserves port unless it is reserved or in use, and reports whether it did.
func reserve(port int) bool {
	// Reserve first, because probing another caller's port could keep its server from binding it.
	socket, err := net.ListenPacket("udp", loopback(port+reservationOffset))
	if err != nil {
		return false
	}
	if !bindable(loopback(port)) {
		socket.Close()
		return false
	}
	reservations.Lock()
	defer reservations.Unlock()
	if reservations.sockets = append(reservations.sockets, socket); len(reservations.sockets) > maxReservations {
		reservations.sockets[0].Close()
		reservations.sockets = reservations.sockets[1:]
	}
	return true
}

// bindable reports whether addr is free for both TCP and UDP.
func bindable(addr string) bool {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer ln.Close()
	packets, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	packets.Close()
	return true
}

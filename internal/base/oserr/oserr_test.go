package oserr

import (
	"net"
	"syscall"
	"testing"
)

func TestIsMatchesRealSocketErrors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = net.Listen("tcp", l.Addr().String())
	if !Is(err, syscall.EPIPE, syscall.EADDRINUSE) || Is(err, syscall.ECONNREFUSED) || DiskFull(err) {
		t.Errorf("a second listener failed with %v, want only EADDRINUSE", err)
	}

	// A connection keeps other tests from taking its local port, on which nothing listens.
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := net.Dial("tcp", c.LocalAddr().String()); !Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a dial without a listener failed with %v, want ECONNREFUSED", err)
	}
}

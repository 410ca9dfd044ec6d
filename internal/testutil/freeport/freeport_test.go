package freeport

import (
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
)

func TestAddrs(t *testing.T) {
	addrs, err := Addrs(200)
	if err != nil {
		t.Fatal(err)
	}
	lowestOutgoing := 32_768
	if b, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range"); err == nil {
		lowestOutgoing, _ = strconv.Atoi(strings.Fields(string(b))[0])
	}
	for _, addr := range addrs {
		ln, err := net.Listen("tcp", addr) // fails if an address is a duplicate
		if err != nil {
			t.Error(err)
			continue
		}
		defer ln.Close()
		if port := ln.Addr().(*net.TCPAddr).Port; port >= lowestOutgoing {
			t.Errorf("port %d may be taken by an outgoing connection", port)
		}
	}
}

// Separate calls return different ports, although no server has bound any of them yet.
func TestAddrsAreReserved(t *testing.T) {
	seen := make(map[string]bool)
	for range 500 {
		addrs, err := Addrs(1)
		if err != nil {
			t.Fatal(err)
		}
		if seen[addrs[0]] {
			t.Fatalf("%s was returned twice", addrs[0])
		}
		seen[addrs[0]] = true
	}
}

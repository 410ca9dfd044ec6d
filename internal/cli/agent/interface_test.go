package agent

import (
	"fmt"
	"net"
	"testing"
)

func TestInterfaceNames(t *testing.T) {
	lo, err := net.InterfaceByIndex(1)
	if err != nil || lo.Flags&net.FlagLoopback == 0 {
		t.Skipf("the first interface is not loopback: %v", err)
	}
	for addr, want := range map[string]string{
		lo.Name + ":80": "127.0.0.1:80", lo.Name: "127.0.0.1",
		"localhost:80": "localhost:80", "[::1]:80": "[::1]:80", ":80": ":80", "off": "off", "": "",
	} {
		if got, err := ResolveInterface(addr); got != want || err != nil {
			t.Errorf("%q: got %q, %v; want %q", addr, got, err, want)
		}
	}

	s, addr := DefaultSettings(), lo.Name+":0"
	s.Name, s.Durability, s.Advertise = "host-1", "memory", lo.Name
	s.Bind, s.HTTP, s.Etcd.Addr, s.Redis.Addr, s.DNS.Addr = addr, addr, addr, addr, addr
	s.Consul.Addr, s.ConsulPlain = "127.0.0.1:0,"+addr, addr
	if _, errs := Check(t.Context(), Options{Settings: s}, ""); len(errs) > 0 {
		t.Errorf("with an interface in every address: %v", errs)
	}
}

func TestPreferredIP(t *testing.T) {
	for want, ips := range map[string][]string{
		"10.0.0.1": {"fd00::1", "169.254.0.1", "10.0.0.1", "10.0.0.2"},
		"fd00::1":  {"fe80::1", "fd00::1", "fd00::2"},
		"<nil>":    {"fe80::1"},
	} {
		var addrs []net.Addr
		for _, ip := range ips {
			addrs = append(addrs, &net.IPNet{IP: net.ParseIP(ip)})
		}
		if got := fmt.Sprint(preferredIP(addrs)); got != want {
			t.Errorf("%v: got %s, want %s", ips, got, want)
		}
	}
}

func TestListenersNeedTheirOwnPorts(t *testing.T) {
	for consul, want := range map[string]int{"": 0, "127.0.0.1:0": 0, "127.0.0.2:7950": 0, "127.0.0.1:8500, 127.0.0.1:7950": 1} {
		s := Settings{Bind: "127.0.0.1:7950", HTTP: "127.0.0.1:0"}
		s.Consul.Addr = consul
		if got := s.checkSharedPorts(); len(got) != want {
			t.Errorf("--consul %q: got %v, want %d errors", consul, got, want)
		}
	}
}

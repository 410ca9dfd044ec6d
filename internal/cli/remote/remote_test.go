package remote

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

func TestParseAddr(t *testing.T) {
	for _, c := range []struct{ addr, host string }{
		{"http://127.0.0.1:7951", "127.0.0.1:7951"},
		{"http://127.0.0.1:7951/", "127.0.0.1:7951"},
		{"127.0.0.1:7951", "127.0.0.1:7951"},
		{"[::1]:7951", "[::1]:7951"},
		{"http://[::1]:7951", "[::1]:7951"},
		{"host-1:7951", "host-1:7951"},
		{"https://127.0.0.1:7951", "https://127.0.0.1:7951"},
		{"https://127.0.0.1/", "https://127.0.0.1:7951"},
		{"https://[fd00::1]", "https://[fd00::1]:7951"},
		{"unix:///run/meshkv.sock", "unix:///run/meshkv.sock"},
		{"unix://meshkv.sock", ""},
		{"ftp://127.0.0.1:7951", ""},
		{"http://127.0.0.1", ""},
		{"http://127.0.0.1:7951/v1", ""},
		{"127.0.0.1", "127.0.0.1:7951"},
		{"", ""},
	} {
		host, err := ParseAddr(c.addr)
		if host != c.host || (err == nil) != (c.host != "") {
			t.Errorf("apiHost(%q): got %q, %v; want %q", c.addr, host, err, c.host)
		}
	}
}

func TestParseAddrs(t *testing.T) {
	hosts, err := ParseAddrs("http://127.0.0.1:7951, host-2:7961")
	if err != nil || !slices.Equal(hosts, []string{"127.0.0.1:7951", "host-2:7961"}) {
		t.Errorf("%q, %v", hosts, err)
	}
	if _, err := ParseAddrs("127.0.0.1:7951,"); err == nil {
		t.Error("an empty address was accepted")
	}
}

func TestMemberAPI(t *testing.T) {
	for _, c := range []struct{ api, mesh, want string }{
		{"10.0.0.1:7951", "10.0.0.1:7950", "10.0.0.1:7951"},
		{"host-1:7951", "10.0.0.1:7950", "host-1:7951"},
		{"0.0.0.0:7951", "10.0.0.1:7950", "10.0.0.1:7951"},
		{"[::]:7951", "[fd00::1]:7950", "[fd00::1]:7951"},
		{":7951", "10.0.0.1:7950", "10.0.0.1:7951"},
		{"127.0.0.1:0", "127.0.0.1:7950", ""},
		{"off", "10.0.0.1:7950", ""},
		{"", "10.0.0.1:7950", ""},
	} {
		if got := memberAPI(client.Member{APIAddr: c.api, Addr: c.mesh}); got != c.want {
			t.Errorf("memberAPI(%q, %q): got %q, want %q", c.api, c.mesh, got, c.want)
		}
	}
}

func TestWithPort(t *testing.T) {
	for addr, want := range map[string]string{
		"host-1": "host-1:7950", "10.0.0.1": "10.0.0.1:7950", "::1": "[::1]:7950", "[fe80::1%eth0]": "[fe80::1%eth0]:7950",
		"[fe80::1%eth0]:7": "[fe80::1%eth0]:7", "fe80::1%eth0": "[fe80::1%eth0]:7950",
		"host-1:7": "host-1:7", "[::1]:7": "[::1]:7", ":7": ":7", "": "", "a:b:c": "a:b:c", "host:": "host:",
	} {
		if got := WithPort(addr, MeshPort); got != want {
			t.Errorf("%q: got %q, want %q", addr, got, want)
		}
	}
}

func TestTimeoutOfCalls(t *testing.T) {
	for given, want := range map[time.Duration]time.Duration{0: NoTimeout, time.Minute: time.Minute, time.Millisecond: time.Millisecond} {
		d := Dialer{Timeout: given}
		if got := d.options().Timeout; got != want {
			t.Errorf("--timeout %v: got %v, want %v", given, got, want)
		}
	}
}

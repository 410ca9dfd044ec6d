//go:build linux && integration

package netlab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"
	"time"
)

// needNamespaces skips the test if network namespaces are unavailable.
func needNamespaces(t *testing.T) {
	t.Helper()
	if err := Probe(nil); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
}

// Two namespaces on a switch reach each other, a partition drops and counts their
// traffic, and cleanup leaves nothing behind.
func TestSwitch(t *testing.T) {
	needNamespaces(t)
	prefix := fmt.Sprintf("mkvnet%d-", os.Getpid())
	sw := Switch{Namespace{prefix + "switch"}}
	a, b := Namespace{prefix + "a"}, Namespace{prefix + "b"}
	t.Cleanup(func() {
		for _, n := range []Namespace{sw.Namespace, a, b} {
			if err := errors.Join(n.Delete(), n.Delete()); err != nil {
				t.Error(err)
			}
		}
		if left, err := Namespaces(prefix); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	})
	if err := sw.Create(); err != nil {
		t.Fatal(err)
	}
	for i, n := range []Namespace{a, b} {
		if err := n.Create(); err != nil {
			t.Fatal(err)
		}
		addr := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 1, 0, byte(i + 1)}), 24)
		if err := sw.Plug(Port{Name: string(rune('a' + i)), Inside: n, Link: "eth0", Addr: addr}); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.Create(); !errors.Is(err, os.ErrExist) {
		t.Errorf("a second Create = %v, want ErrExist", err)
	}
	var l net.Listener
	if err := b.Do(func() (err error) { l, err = net.Listen("tcp", "10.1.0.2:80"); return err }); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			io.WriteString(c, "hello")
			c.Close()
		}
	}()
	connect := func(wait time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		defer cancel()
		c, err := a.DialContext(ctx, "tcp", "10.1.0.2:80")
		if err != nil {
			return err
		}
		defer c.Close()
		text, err := io.ReadAll(c)
		if err == nil && string(text) != "hello" {
			err = fmt.Errorf("received %q", text)
		}
		return err
	}
	if err := connect(10 * time.Second); err != nil {
		t.Fatalf("before the partition: %v", err)
	}
	if err := sw.Heal(); err != nil {
		t.Errorf("Heal without a partition: %v", err)
	}
	for range 2 { // the second partition replaces the first
		if err := sw.Partition([]string{"a"}, []string{"b"}); err != nil {
			t.Fatal(err)
		}
	}
	if err := connect(200 * time.Millisecond); err == nil {
		t.Error("the partition lets packets through")
	}
	if d, ok, err := sw.Dropped(); err != nil || !ok || d.Packets == 0 {
		t.Errorf("Dropped = %+v, %v, %v, want packets", d, ok, err)
	}
	if err := sw.Heal(); err != nil {
		t.Fatal(err)
	}
	if _, ok, err := sw.Dropped(); ok || err != nil {
		t.Errorf("a partition remains after Heal: %v, %v", ok, err)
	}
	if err := connect(10 * time.Second); err != nil {
		t.Errorf("after the partition: %v", err)
	}
	for _, up := range []bool{false, true} {
		if err := Turn(sw.Namespace, "b", up); err != nil {
			t.Error(err)
		}
		if carrier, err := Carrier(b, "eth0"); err != nil || carrier != up {
			t.Errorf("after Turn(%v) the carrier is %v, %v", up, carrier, err)
		}
	}
	if err := Unplug(b, "eth0"); err != nil {
		t.Error(err)
	}
	if err := Unplug(b, "eth0"); err != nil {
		t.Errorf("a second Unplug: %v", err)
	}
}

// The first "ip netns add" after a boot mounts the directory of the names, unless it is a mount point already.
func TestDeleteAfterFirstUseOfIPNetns(t *testing.T) {
	needNamespaces(t)
	run := func(name string, args ...string) {
		t.Helper()
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
	}
	const childEnv = "MESH_NETLAB_EMPTY_RUN"
	if os.Getenv(childEnv) == "" {
		t.Setenv(childEnv, "1")
		run("unshare", "--mount", "sh", "-ec", `mount -t tmpfs tmpfs /run; exec "$0" -test.run "$1"`, os.Args[0], t.Name())
		return
	}
	n := Namespace{"ours"}
	if err := n.Create(); err != nil {
		t.Fatal(err)
	}
	run("ip", "netns", "add", "theirs")
	if err := n.Delete(); err != nil {
		t.Error(err)
	}
}

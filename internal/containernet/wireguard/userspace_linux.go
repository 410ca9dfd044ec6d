package wireguard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"
	"golang.zx2c4.com/wireguard/tun"
)

// ready is the only output of a userspace device that has started.
const ready = "ready\n"

// socketName names the control socket of the userspace device. The directory of these
// sockets may be shared by several network namespaces, so the name identifies the namespace.
func socketName() (string, error) {
	var ns unix.Stat_t
	err := unix.Stat("/proc/thread-self/ns/net", &ns)
	return fmt.Sprintf("meshkv-%08x", uint32(ns.Ino)), err
}

// startUserspace starts the process of a userspace device, and waits until it is ready.
func startUserspace(cmd *exec.Cmd) error {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr, cmd.Dir, cmd.SysProcAttr = cmd.Stdout, "/", &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	text := make([]byte, 512)
	n, _ := io.ReadAtLeast(out, text, len(ready)) // a short read shows in the comparison
	go cmd.Wait()                                 // reaps the process, which is meant to outlive this one
	if string(text[:n]) != ready {
		return fmt.Errorf("the kernel has no WireGuard, and the userspace implementation did not start: %s; load the module wireguard, or tun", bytes.TrimSpace(text[:n]))
	}
	return nil
}

// Serve runs WireGuard on a new TUN device, until the device is deleted or ctx is done. It
// reports to [Create] on stdout.
func Serve(ctx context.Context, name string, stdout io.Writer) error {
	socket, err := socketName()
	if err != nil {
		return err
	}
	link, err := tun.CreateTUN(name, device.DefaultMTU)
	if err != nil {
		return err
	}
	d := device.NewDevice(link, conn.NewDefaultBind(), device.NewLogger(device.LogLevelSilent, ""))
	defer d.Close()
	// A device that is down accepts a port that is in use, and later fails to come up without a report.
	if err := errors.Join(netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: name}}), d.Up()); err != nil {
		return err
	}
	file, err := ipc.UAPIOpen(socket)
	if err != nil {
		return err
	}
	defer file.Close()
	control, err := ipc.UAPIListen(socket, file)
	if err != nil {
		return err
	}
	defer control.Close()
	failed := make(chan error, 1)
	go func() {
		for {
			c, err := control.Accept()
			if err != nil {
				failed <- err
				return
			}
			go d.IpcHandle(c)
		}
	}()
	if _, err := io.WriteString(stdout, ready); err != nil {
		return err
	}
	select {
	case err = <-failed:
	case <-d.Wait():
	case <-ctx.Done():
	}
	return err
}

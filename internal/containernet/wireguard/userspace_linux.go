package wireguard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"
	"golang.zx2c4.com/wireguard/tun"
)

// ready is the only output of a userspace device that has started.
const ready = "ready\n"

const (
	// startTimeout limits the start of a userspace device.
	startTimeout = 20 * time.Second
	// errorTTL is how long LastError returns an error.
	errorTTL = time.Minute
)

// errorPath returns the file, beside the control socket, that holds the last error of a userspace
// device. Its process outlives the daemon, and so cannot use the daemon's log.
func errorPath(socket string) string { return "/var/run/wireguard/" + socket + ".error" }

// LastError returns the last error that a userspace device has logged within errorTTL, or "".
// The kernel's WireGuard reports none.
func (d *Device) LastError() string {
	if info, err := os.Stat(errorPath(d.control)); err != nil || time.Since(info.ModTime()) > errorTTL {
		return ""
	}
	text, _ := os.ReadFile(errorPath(d.control)) // unless the process has just exited
	return string(text)
}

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
	giveUp := time.AfterFunc(startTimeout, func() { cmd.Process.Kill() })
	defer giveUp.Stop()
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
	defer os.Remove(errorPath(socket))
	limit := rate.Sometimes{Interval: time.Second} // an error may recur for every packet
	d := device.NewDevice(link, conn.NewDefaultBind(), &device.Logger{Verbosef: device.DiscardLogf, Errorf: func(format string, args ...any) {
		limit.Do(func() { _ = os.WriteFile(errorPath(socket), fmt.Appendf(nil, format, args...), 0o600) }) // there is nowhere else to report to
	}})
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

//go:build linux

package tapswitch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"unsafe"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A device is a network interface in the switch's namespace whose file reads and writes
// one frame per call. It is either a TAP device or a veth pair with a packet socket.
// Calling close removes the interface.
type device struct {
	*os.File
	close func() error
	// unread returns the number of frames that the kernel dropped because the read
	// queue was full.
	unread func() (uint64, error)
}

// openDevice creates a TAP device, or a veth pair if TAP devices are unavailable to
// this user.
func openDevice(sw netlab.Switch, name string) (device, error) {
	d, err := openTAP(sw, name)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) {
		return openPair(sw, name)
	}
	return d, err
}

func openTAP(sw netlab.Switch, name string) (d device, err error) {
	err = sw.Do(func() error { // the device is created in the namespace of the thread that opens it
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("open /dev/net/tun: %w", err)
		}
		request, err := unix.NewIfreq(name)
		if err == nil {
			request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
			err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
		}
		if err != nil {
			return errors.Join(fmt.Errorf("create a TAP device: %w", err), unix.Close(fd))
		}
		d.File = os.NewFile(uintptr(fd), name)
		d.close = d.File.Close
		return nil
	})
	if err != nil {
		return d, err
	}
	nl, err := sw.Handle()
	if err != nil {
		return d, errors.Join(err, d.close())
	}
	defer nl.Close()
	link, err := nl.LinkByName(name)
	if err == nil {
		err = errors.Join(nl.LinkSetTxQLen(link, maxWaiting), nl.LinkSetUp(link))
	}
	if err != nil {
		return d, errors.Join(err, d.close())
	}
	d.unread = func() (uint64, error) { return droppedAt(sw, name) }
	return d, nil
}

func droppedAt(sw netlab.Switch, name string) (uint64, error) {
	nl, err := sw.Handle()
	if err != nil {
		return 0, err
	}
	defer nl.Close()
	link, err := nl.LinkByName(name)
	if err != nil {
		return 0, fmt.Errorf("find link %s: %w", name, err)
	}
	return link.Attrs().Statistics.TxDropped, nil
}

// openPair creates a veth pair with a packet socket on its far end, as a substitute for
// a TAP device.
func openPair(sw netlab.Switch, name string) (d device, err error) {
	end := name + "x"
	nl, err := sw.Handle()
	if err != nil {
		return d, err
	}
	defer nl.Close()
	if err := nl.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: end}); err != nil {
		return d, fmt.Errorf("create a veth pair: %w", err)
	}
	remove := func() error { return netlab.Unplug(sw.Namespace, name) }
	err = sw.Do(func() error {
		var index int
		for _, link := range []string{name, end} {
			l, err := nl.LinkByName(link)
			if err == nil {
				err = nl.LinkSetUp(l)
			}
			if err != nil {
				return err
			}
			index = l.Attrs().Index
		}
		if err := disableOffload(name); err != nil {
			return err
		}
		d.File, err = packetSocket(index, end)
		return err
	})
	if err != nil {
		return d, errors.Join(err, remove())
	}
	d.close = func() error { return errors.Join(d.File.Close(), remove()) }
	var unread atomic.Uint64
	d.unread = func() (uint64, error) {
		more, err := socketDrops(d.File)
		return unread.Add(more), err
	}
	return d, nil
}

func packetSocket(index int, name string) (*os.File, error) {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	everything := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<20), // the kernel may cap the size
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: everything, Ifindex: index}))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("bind a packet socket: %w", err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// socketDrops returns the number of frames that a packet socket has dropped since the
// previous call. Reading the statistics resets them.
func socketDrops(socket *os.File) (n uint64, err error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}
	if e := raw.Control(func(fd uintptr) {
		var stats *unix.TpacketStats
		if stats, err = unix.GetsockoptTpacketStats(int(fd), unix.SOL_PACKET, unix.PACKET_STATISTICS); err == nil {
			n = uint64(stats.Drops)
		}
	}); e != nil {
		return 0, e
	}
	return n, err
}

// disableOffload turns off transmit checksum offload, and with it segmentation offload,
// on a link in the calling thread's namespace. Otherwise the kernel would pass
// oversized frames without checksums through the veth pair.
func disableOffload(link string) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	value := struct{ command, data uint32 }{unix.ETHTOOL_STXCSUM, 0}
	request := struct {
		name [unix.IFNAMSIZ]byte
		data unsafe.Pointer
		_    [16]byte
	}{data: unsafe.Pointer(&value)}
	copy(request.name[:unix.IFNAMSIZ-1], link)
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request)))
	runtime.KeepAlive(&value)
	if errno != 0 {
		return fmt.Errorf("disable checksum offload on %s: %w", link, errno)
	}
	return nil
}

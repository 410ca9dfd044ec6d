package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The socket options and struct layouts of linux/netfilter_ipv4/ip_tables.h.
const (
	iptGetInfo, iptGetEntries = 64, 65

	iptNameLen     = 32 // both requests start with the name of the table
	iptInfoSize    = 80 // offset of ipt_getinfo.size, the last field
	iptEntryNext   = 90 // offset of ipt_entry.next_offset
	iptEntryCounts = 96 // offset of ipt_entry.counters, the last field
	iptEntryLen    = 112
)

// legacyTables detects changes to the rules of iptables-legacy, which has no events. Reading
// the binary tables is far cheaper than running iptables, which formats every rule.
type legacyTables struct {
	hash   maphash.Hash
	buffer []byte
}

// checksum returns a hash of all rules, without their counters.
func (l *legacyTables) checksum() (uint64, error) {
	names, err := os.ReadFile("/proc/thread-self/net/ip_tables_names")
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the module may not be loaded yet
		return 0, err
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return 0, fmt.Errorf("open a socket for iptables: %w", err)
	}
	defer unix.Close(socket)
	l.hash.Reset()
	for name := range strings.FieldsSeq(string(names)) {
		entries, err := l.read(socket, name)
		if err != nil {
			return 0, fmt.Errorf("read the iptables table %s: %w", name, err)
		}
		for at := 0; at+iptEntryLen <= len(entries); at += max(iptEntryLen, int(binary.NativeEndian.Uint16(entries[at+iptEntryNext:]))) {
			clear(entries[at+iptEntryCounts : at+iptEntryLen])
		}
		l.hash.Write(entries)
	}
	return l.hash.Sum64(), nil
}

// read returns the entries of a table, which are valid until the next call.
func (l *legacyTables) read(socket int, name string) ([]byte, error) {
	info := make([]byte, iptInfoSize+4)
	copy(info, name)
	if err := getIPOption(socket, iptGetInfo, info); err != nil {
		return nil, err
	}
	header := iptNameLen + 8 // the name, the size and padding
	if runtime.GOARCH == "386" {
		header = iptNameLen + 4
	}
	size := header + int(binary.NativeEndian.Uint32(info[iptInfoSize:]))
	l.buffer = slices.Grow(l.buffer[:0], size)[:size]
	clear(l.buffer) // the kernel skips padding
	copy(l.buffer, name)
	copy(l.buffer[iptNameLen:], info[iptInfoSize:])
	return l.buffer[header:], getIPOption(socket, iptGetEntries, l.buffer)
}

// getIPOption calls getsockopt with a buffer that holds a request. Package unix has no such variant.
func getIPOption(socket, option int, buffer []byte) error {
	size := uint32(len(buffer))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(socket), unix.IPPROTO_IP, uintptr(option), uintptr(unsafe.Pointer(&buffer[0])), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return errno
	}
	return nil
}

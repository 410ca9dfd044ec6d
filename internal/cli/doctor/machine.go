package doctor

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// A machine holds measurements of the machine that doctor runs on.
type machine struct {
	node        string // name of the local node; empty if none responded
	dir         string // its data directory; empty if unknown or if the data is in memory
	syncLatency time.Duration
	err         error // error from the test write to dir

	memory, available int64 // in bytes; 0 if unknown
	neighbors         []neighborTable
}

// A neighborTable describes the kernel's cache of link-layer addresses for one IP version.
type neighborTable struct {
	family  string         // "ipv4" or "ipv6", as in the names of sysctls
	limit   int            // the maximum number of entries
	subnets []netip.Prefix // of this machine's interfaces, without loopback
}

// neighborTables returns the tables whose limit is known. Only Linux outside of a container has any.
func neighborTables() (tables []neighborTable) {
	addrs, _ := net.InterfaceAddrs() // without addresses, no member counts as a neighbor
	for _, family := range []string{"ipv4", "ipv6"} {
		t := neighborTable{family: family}
		text, _ := os.ReadFile("/proc/sys/net/" + family + "/neigh/default/gc_thresh3")
		if t.limit, _ = strconv.Atoi(strings.TrimSpace(string(text))); t.limit <= 0 {
			continue
		}
		for _, addr := range addrs {
			if p, err := netip.ParsePrefix(addr.String()); err == nil && !p.Addr().IsLoopback() && p.Addr().Is4() == (family == "ipv4") {
				t.subnets = append(t.subnets, p)
			}
		}
		tables = append(tables, t)
	}
	return tables
}

// localNode returns the node that runs on this machine, or nil if none is known. The
// argument addr is the address that doctor dialed. If it is a loopback address or a
// Unix socket, the node that answered there is the local one.
func (e *Survey) localNode(addr string) *Node {
	host, err := remote.ParseAddr(strings.Split(addr, ",")[0])
	if err != nil {
		return nil
	}
	if !strings.HasPrefix(host, remote.UnixScheme) {
		name, _, _ := net.SplitHostPort(strings.TrimPrefix(host, "https://"))
		if ip, err := netip.ParseAddr(name); name != "localhost" && (err != nil || !ip.IsLoopback()) {
			return nil
		}
	}
	for i := range e.Nodes {
		if n := &e.Nodes[i]; n.Name == e.firstNode && n.Err == nil {
			return n
		}
	}
	return nil
}

// examineMachine measures this machine's memory and disk. The disk test runs in the data
// directory of the local node n, or in dir if n is nil. If there is neither, and no node
// responded, the test runs in defaultDir.
func examineMachine(e *Survey, n *Node, dir, defaultDir string) *machine {
	m := &machine{neighbors: neighborTables()}
	m.memory, m.available = systemMemory("/proc/meminfo")
	switch {
	case n != nil:
		m.node, m.dir = n.Name, n.NodeStatus.Storage.Path
		if info, err := os.Stat(m.dir); err == nil && !info.IsDir() {
			m.dir = filepath.Dir(m.dir)
		}
	case dir != "":
		m.dir = dir
	case len(e.Nodes) == 0:
		m.dir = defaultDir
	}
	if _, err := os.Stat(m.dir); err != nil { // the directory does not exist yet, or is on another machine
		m.dir = ""
	}
	if m.dir != "" {
		m.syncLatency, m.err = measureSync(m.dir)
		if os.IsPermission(m.err) && os.Geteuid() != 0 {
			m.dir, m.err = "", nil // not a problem: the directory belongs to the agent's user
		}
	}
	return m
}

// syncSamples is the number of writes that measureSync times.
const syncSamples = 5

// measureSync returns the median time of a write and fsync in dir. It leaves nothing behind.
func measureSync(dir string) (time.Duration, error) {
	f, err := durable.CreateUnlinked(dir, ".meshkv-doctor-")
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var took []time.Duration
	for range syncSamples {
		start := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil {
			return 0, err
		}
		if err := durable.SyncFile(f); err != nil {
			return 0, err
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took[syncSamples/2], nil
}

// systemMemory returns the total and available memory in bytes from a file in the
// format of /proc/meminfo. It returns zeros if they are unknown.
func systemMemory(path string) (all, available int64) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, 0
	}
	for line := range strings.Lines(string(text)) {
		var kib int64
		if _, err := fmt.Sscanf(line, "MemTotal: %d kB", &kib); err == nil {
			all = kib << 10
		} else if _, err := fmt.Sscanf(line, "MemAvailable: %d kB", &kib); err == nil {
			available = kib << 10
		}
	}
	if available == 0 {
		return 0, 0
	}
	return all, available
}

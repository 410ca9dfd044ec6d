//go:build linux

// Package tapswitch emulates network faults in user space, like netem: latency, jitter,
// reordering, duplication, burst loss, payload corruption and bandwidth limits. It
// covers what package cuts cannot do with nftables alone.
//
// Each port of the switch gets a TAP device, or a veth pair with a packet socket if TAP
// is unavailable. The bridge forwards all frames as usual, so nftables partitions still
// apply. If a pair of ports has [Effects], an egress rule then diverts its frames to
// the destination port's TAP device. A [Switch] reads them, passes them through a
// [Line], and writes them back when they are due. Frames of other pairs stay in the
// kernel and pay no cost.
package tapswitch

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"golang.org/x/sys/unix"
)

const (
	table = "tapswitch"
	// divertMark is the bit in a frame's nftables mark that diverts the frame to the
	// TAP device.
	divertMark = 0x20
)

// A Switch applies Effects to the frames of a netlab.Switch. It is safe for concurrent
// use.
type Switch struct {
	sw    netlab.Switch
	seed  uint64
	ports []*port
	wg    sync.WaitGroup

	mu       sync.Mutex         // protects impaired and serializes nftables updates
	impaired map[cuts.Pair]bool // pairs that currently have effects
}

// Open creates a TAP device for each named port of the switch. The effects are
// deterministic for a given seed and timing of frames.
func Open(sw netlab.Switch, ports []string, seed uint64) (*Switch, error) {
	return openWith(openDevice, sw, ports, seed)
}

func openWith(open func(netlab.Switch, string) (device, error), sw netlab.Switch, ports []string, seed uint64) (*Switch, error) {
	s := &Switch{sw: sw, seed: seed, impaired: map[cuts.Pair]bool{}}
	for _, name := range ports {
		d, err := open(sw, tapOf(name))
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open the TAP device for port %s: %w", name, err), s.Close())
		}
		s.ports = append(s.ports, &port{name: name, tap: d})
	}
	if _, err := sw.NFT(rules(ports), "-f", "-"); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	for _, p := range s.ports {
		s.wg.Go(func() { p.run(s.portOf) })
	}
	return s, nil
}

// Close ends all effects and removes the devices. Queued frames are lost.
func (s *Switch) Close() error {
	_, err := s.sw.NFT(removeScript(), "-f", "-")
	for _, p := range s.ports {
		err = errors.Join(err, p.tap.close())
	}
	s.wg.Wait()
	return err
}

// Set replaces the effects on the given pairs. With zero Effects, their frames bypass
// the TAP device again, and may overtake frames that are still queued.
func (s *Switch) Set(pairs []cuts.Pair, e Effects) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pair := range pairs {
		to := s.port(pair.To)
		if to == nil || s.port(pair.From) == nil || pair.From == pair.To {
			return fmt.Errorf("%s to %s is not a pair of distinct ports of this switch", pair.From, pair.To)
		}
		to.set(pair.From, e, s.seedOf(pair))
		if e == (Effects{}) {
			delete(s.impaired, pair)
		} else {
			s.impaired[pair] = true
		}
	}
	var impaired []string
	for pair := range s.impaired {
		impaired = append(impaired, fmt.Sprintf("%q . %q", pair.From, pair.To))
	}
	change := fmt.Sprintf("flush set bridge %s troubled\n", table)
	if len(impaired) > 0 {
		slices.Sort(impaired)
		change += fmt.Sprintf("add element bridge %s troubled { %s }\n", table, strings.Join(impaired, ", "))
	}
	_, err := s.sw.NFT(change, "-f", "-")
	return err
}

// Clear ends all effects.
func (s *Switch) Clear() error {
	s.mu.Lock()
	pairs := slices.Collect(maps.Keys(s.impaired))
	s.mu.Unlock()
	return s.Set(pairs, Effects{})
}

// Counts returns the combined statistics of the given pairs since Open.
func (s *Switch) Counts(pairs []cuts.Pair) (sum Counts) {
	for _, pair := range pairs {
		if to := s.port(pair.To); to != nil {
			sum = sum.Add(to.counts(pair.From))
		}
	}
	return sum
}

// Unread returns the number of frames since Open that the kernel dropped because the
// Switch read them too slowly. Counts does not include them.
func (s *Switch) Unread() (sum uint64, err error) {
	for _, p := range s.ports {
		n, e := p.tap.unread()
		sum, err = sum+n, errors.Join(err, e)
	}
	return sum, err
}

func (s *Switch) port(name string) *port {
	for _, p := range s.ports {
		if p.name == name {
			return p
		}
	}
	return nil
}

// seedOf derives a separate seed for each pair, so that traffic on one pair does not
// affect the random choices of another.
func (s *Switch) seedOf(pair cuts.Pair) uint64 {
	h := fnv.New64a()
	fmt.Fprintf(h, "%d %s %s", s.seed, pair.From, pair.To)
	return h.Sum64()
}

// portOf looks up a MAC address in the bridge's forwarding database, and returns the
// name of its port or "" if it is unknown.
func (s *Switch) portOf(mac [6]byte) string {
	nl, err := s.sw.Handle()
	if err != nil {
		return ""
	}
	defer nl.Close()
	learned, err := nl.NeighList(0, unix.AF_BRIDGE)
	if err != nil {
		return ""
	}
	for _, entry := range learned {
		if !bytes.Equal(entry.HardwareAddr, mac[:]) {
			continue
		}
		if link, err := nl.LinkByIndex(entry.LinkIndex); err == nil {
			return link.Attrs().Name
		}
	}
	return ""
}

// removeScript returns an nft script that deletes the package's tables. It adds each
// table first, because deleting a missing table is an error.
func removeScript() string {
	return fmt.Sprintf("add table bridge %s\ndelete table bridge %[1]s\nadd table netdev %[1]s\ndelete table netdev %[1]s\n", table)
}

// rules returns the nft script that diverts marked frames to the TAP devices and
// forwards them back to their ports.
func rules(ports []string) string {
	var b strings.Builder
	b.WriteString(removeScript())
	fmt.Fprintf(&b, "table bridge %s {\n\tset troubled { type ifname . ifname; }\n", table)
	// The bridge only marks frames, and they are diverted on egress. That way a
	// partition drops them regardless of rule order.
	b.WriteString("\tchain forward {\n\t\ttype filter hook forward priority 0; policy accept;\n")
	fmt.Fprintf(&b, "\t\tiifname . oifname @troubled meta mark set meta mark | %#x\n\t}\n}\n", divertMark)
	fmt.Fprintf(&b, "table netdev %s {\n", table)
	for i, port := range ports {
		fmt.Fprintf(&b, "\tchain out%d {\n\t\ttype filter hook egress device %q priority 10; policy accept;\n", i, port)
		fmt.Fprintf(&b, "\t\tmeta mark & %#x == %#[1]x fwd to %q\n\t}\n", divertMark, tapOf(port))
		fmt.Fprintf(&b, "\tchain back%d {\n\t\ttype filter hook ingress device %q priority 0; policy accept;\n", i, tapOf(port))
		fmt.Fprintf(&b, "\t\tfwd to %q\n\t}\n", port) // frames written to the device have no mark, so they do not loop
	}
	b.WriteString("}\n")
	return b.String()
}

func tapOf(port string) string { return port + ".tap" }

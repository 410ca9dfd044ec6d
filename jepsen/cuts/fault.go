//go:build linux

// Package cuts injects network faults with nftables rules on the bridge that connects
// the nodes. It can partition the network in various shapes, drop frames in one
// direction, of one protocol or above a certain size, lose or duplicate a share of the
// frames, and reset TCP connections.
//
// A [Fault] describes the frames to hit, and [Kinds] lists the predefined faults.
// [Inject] installs a fault in one nftables transaction and returns a [Cut], which
// counts the frames that it hits so that a test can prove that the fault took effect.
package cuts

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// An Action is what a fault does to a matching frame.
type Action int

// The supported actions. Drop discards the frame.
const (
	Drop   Action = iota
	Reset         // turn a TCP segment into an RST
	Repeat        // deliver the frame twice
)

// duplicateMark is the bit in a frame's nftables mark that makes the egress port send
// the frame twice.
const duplicateMark = 0x10

// A Fault applies an Action to selected frames between the ports of a switch.
type Fault struct {
	Name    string // unique among the active faults of a switch
	Pairs   []Pair
	Match   string // nftables expression that selects frames; "" selects all
	Percent int    // probability that a selected frame is hit; 0 means 100
	Do      Action
}

// A Cut is a Fault that is active on a switch until [Cut.Heal] is called.
type Cut struct {
	Fault
	sw netlab.Switch
}

// Inject installs f on sw. It replaces an active fault with the same name.
func Inject(sw netlab.Switch, f Fault) (*Cut, error) {
	rules, err := f.rules()
	if err == nil {
		_, err = sw.NFT(rules, "-f", "-")
	}
	if err != nil {
		return nil, fmt.Errorf("inject fault %s: %w", f.Name, err)
	}
	return &Cut{f, sw}, nil
}

// Heal removes the fault and its counters. It may be called more than once.
func (c *Cut) Heal() error {
	if _, err := c.sw.NFT(c.removeScript(), "-f", "-"); err != nil {
		return fmt.Errorf("heal fault %s: %w", c.Name, err)
	}
	return nil
}

// Count returns the fault's current frame counters.
func (c *Cut) Count() (Counts, error) {
	out, err := c.sw.NFT("", "-j", "list", "counters", "table", "bridge", c.table())
	if err != nil {
		return Counts{}, fmt.Errorf("read the counters of fault %s: %w", c.Name, err)
	}
	return parseCounts(out)
}

func (f Fault) table() string { return "cut_" + strings.ReplaceAll(f.Name, "-", "_") }

// removeScript returns an nft script that deletes the fault's tables. It adds each
// table first, because deleting a missing table is an error.
func (f Fault) removeScript() string {
	var b strings.Builder
	for _, family := range []string{"bridge", "netdev"} {
		fmt.Fprintf(&b, "add table %s %s\ndelete table %[1]s %[2]s\n", family, f.table())
	}
	return b.String()
}

// rules validates f and returns the nft script that installs it.
func (f Fault) rules() (string, error) {
	if len(f.Pairs) == 0 {
		return "", errors.New("fault has no port pairs")
	}
	if f.Name == "" || strings.Trim(f.Name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return "", fmt.Errorf("invalid fault name %q", f.Name)
	}
	var hit, between, to []string
	for _, p := range f.Pairs {
		for _, port := range []string{p.From, p.To} {
			if port == "" || strings.ContainsAny(port, "\"\\ \n") {
				return "", fmt.Errorf("invalid port name %q", port)
			}
		}
		hit = append(hit, fmt.Sprintf("%q . %q", p.From, p.To))
		between = append(between, fmt.Sprintf("%q . %q", p.From, p.To), fmt.Sprintf("%q . %q", p.To, p.From))
		to = append(to, p.To)
	}
	slices.Sort(between)
	match := f.Match
	if f.Percent != 0 {
		match += fmt.Sprintf(" numgen random mod 100 < %d", f.Percent)
	}
	var b strings.Builder
	b.WriteString(f.removeScript())
	fmt.Fprintf(&b, "table bridge %s {\n\tcounter hit { }\n\tcounter passed { }\n", f.table())
	fmt.Fprintf(&b, "\tset pairs { type ifname . ifname; elements = { %s } }\n", strings.Join(hit, ", "))
	fmt.Fprintf(&b, "\tset between { type ifname . ifname; elements = { %s } }\n", strings.Join(slices.Compact(between), ", "))
	b.WriteString("\tchain forward {\n\t\ttype filter hook forward priority 0; policy accept;\n")
	fmt.Fprintf(&b, "\t\tiifname . oifname @pairs %s %s\n", match, f.Do.statement())
	b.WriteString("\t\tiifname . oifname @between counter name \"passed\"\n\t}\n}\n")
	if f.Do == Repeat {
		slices.Sort(to)
		fmt.Fprintf(&b, "table netdev %s {\n", f.table())
		for i, port := range slices.Compact(to) {
			fmt.Fprintf(&b, "\tchain port%d {\n\t\ttype filter hook egress device %q priority 0; policy accept;\n", i, port)
			// The duplicate traverses this chain too, so clear the mark first to avoid
			// a loop.
			fmt.Fprintf(&b, "\t\tmeta mark & %#x == %#[1]x meta mark set meta mark & %#x dup to %q\n\t}\n", duplicateMark, ^uint32(duplicateMark), port)
		}
		b.WriteString("}\n")
	}
	return b.String(), nil
}

// statement returns the part of the nftables rule that performs the action. An action
// that modifies a frame then matches on the modification before the counter, so a frame
// is counted only if the kernel really changed it. The final "accept" keeps the frame
// from also being counted as passed.
func (a Action) statement() string {
	const count = `counter name "hit" `
	switch a {
	case Reset:
		// Write only the TCP flags byte. "tcp flags set rst" also writes the preceding
		// header-length byte, and has no effect on some kernels. The checksum needs no
		// update, because links within one machine do not compute it.
		return "ip protocol tcp @th,104,8 set 0x04 tcp flags == rst " + count + "accept"
	case Repeat:
		return fmt.Sprintf("meta mark set meta mark | %#x meta mark & %#[1]x == %#[1]x ", duplicateMark) + count + "accept"
	}
	return count + "drop"
}

// Counts holds the numbers of frames that a fault has hit and let pass, in both
// directions of each of its pairs. [Fault.Proves] uses them to check that the fault hit
// as many frames as it should.
type Counts struct{ Hit, Passed uint64 }

// All returns the total number of frames.
func (c Counts) All() uint64 { return c.Hit + c.Passed }

// Share returns the fraction of frames that were hit, from 0 to 1.
func (c Counts) Share() float64 { return float64(c.Hit) / float64(max(1, c.All())) }

// Proves returns nil if the counters c show that f took effect. It returns an error if
// f hit no frames, or more or fewer than expected.
func (f Fault) Proves(c Counts) error {
	switch {
	case c.Hit == 0:
		return fmt.Errorf("%s hit none of %d frames", f.Name, c.All())
	case f.hitsAll() && c.Passed > 0:
		return fmt.Errorf("%d of %d frames passed despite %s", c.Passed, c.All(), f.Name)
	case !f.hitsAll() && c.Passed == 0:
		return fmt.Errorf("%s hit all of %d frames", f.Name, c.All())
	case f.Percent != 0 && f.Match == "" && f.symmetric():
		// Allow five standard deviations, which chance exceeds in less than one run in
		// a million.
		n, p := float64(c.All()), float64(f.Percent)/100
		if off := math.Abs(float64(c.Hit) - n*p); off > 5*math.Sqrt(n*p*(1-p))+1 {
			return fmt.Errorf("%s hit %.1f %% of %d frames", f.Name, 100*c.Share(), c.All())
		}
	}
	return nil
}

// hitsAll reports whether f should hit every frame between its ports, in both
// directions.
func (f Fault) hitsAll() bool { return f.Match == "" && f.Percent == 0 && f.symmetric() }

// symmetric reports whether f includes the reverse direction of each of its pairs.
func (f Fault) symmetric() bool {
	return !slices.ContainsFunc(f.Pairs, func(p Pair) bool { return !slices.Contains(f.Pairs, Pair{p.To, p.From}) })
}

func parseCounts(listing []byte) (c Counts, err error) {
	var doc struct {
		Objects []struct {
			Counter *struct {
				Name    string
				Packets uint64
			}
		} `json:"nftables"`
	}
	if err := json.Unmarshal(listing, &doc); err != nil {
		return c, fmt.Errorf("nft listing: %w", err)
	}
	found := 0
	for _, o := range doc.Objects {
		switch {
		case o.Counter == nil:
			continue
		case o.Counter.Name == "hit":
			c.Hit = o.Counter.Packets
		case o.Counter.Name == "passed":
			c.Passed = o.Counter.Packets
		}
		found++
	}
	if found != 2 {
		return c, fmt.Errorf("nft listing: %d counters instead of 2", found)
	}
	return c, nil
}

//go:build linux

package netlab

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

const partitionTable = "netlab_cut"

// Dropped counts the traffic that a partition has dropped, which proves that the
// partition took effect.
type Dropped struct{ Packets, Bytes uint64 }

// Partition splits the switch so that ports reach only those in their own group. It
// atomically replaces any earlier partition. A port in no group reaches all ports.
// Groups must not overlap.
func (s Switch) Partition(groups ...[]string) error {
	rules, err := partitionRules(groups)
	if err != nil {
		return err
	}
	if _, err := s.NFT(rules, "-f", "-"); err != nil {
		return fmt.Errorf("partition %s: %w", s.Name, err)
	}
	return nil
}

// Heal removes the partition and its counters. It does nothing if there is no
// partition.
func (s Switch) Heal() error {
	if _, err := s.NFT(dropTable(), "-f", "-"); err != nil {
		return fmt.Errorf("heal %s: %w", s.Name, err)
	}
	return nil
}

// Dropped returns the counters of the current partition. If there is none, ok is false.
func (s Switch) Dropped() (d Dropped, ok bool, err error) {
	out, err := s.NFT("", "-j", "list", "ruleset")
	if err != nil {
		return d, false, fmt.Errorf("read counters of %s: %w", s.Name, err)
	}
	d, ok, err = parseDropped(out)
	if err != nil {
		return d, false, fmt.Errorf("read counters of %s: %w", s.Name, err)
	}
	return d, ok, nil
}

// NFT runs nft inside the switch's namespace and returns its standard output.
func (s Switch) NFT(stdin string, args ...string) ([]byte, error) {
	var out, stderr bytes.Buffer
	err := s.Do(func() error {
		cmd := exec.Command("nft", args...)
		cmd.Stdin = strings.NewReader(stdin)
		cmd.Stdout, cmd.Stderr = &out, &stderr
		return cmd.Run()
	})
	if errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w: nft is not installed (package nftables)", ErrUnsupported)
	}
	if err != nil {
		return nil, fmt.Errorf("nft: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out.Bytes(), nil
}

// dropTable returns an nft script that deletes the partition's table. It adds the table
// first, because deleting a missing table is an error.
func dropTable() string {
	return fmt.Sprintf("add table bridge %s\ndelete table bridge %s\n", partitionTable, partitionTable)
}

// partitionRules returns the nft script for Partition.
func partitionRules(groups [][]string) (string, error) {
	side := map[string]int{}
	for i, g := range groups {
		for _, port := range g {
			if _, twice := side[port]; twice {
				return "", fmt.Errorf("partition: %s is in two groups", port)
			}
			if port == "" || strings.ContainsAny(port, "\"\\ \n") {
				return "", fmt.Errorf("partition: invalid port name %q", port)
			}
			side[port] = i
		}
	}
	var pairs []string
	for a, i := range side {
		for b, j := range side {
			if i != j {
				pairs = append(pairs, fmt.Sprintf("%q . %q", a, b))
			}
		}
	}
	if len(pairs) == 0 {
		return "", errors.New("partition: fewer than two groups with ports")
	}
	slices.Sort(pairs)
	var b strings.Builder
	b.WriteString(dropTable())
	fmt.Fprintf(&b, "table bridge %s {\n", partitionTable)
	fmt.Fprintf(&b, "\tset pairs { type ifname . ifname; elements = { %s } }\n", strings.Join(pairs, ", "))
	b.WriteString("\tchain forward {\n\t\ttype filter hook forward priority 0; policy accept;\n")
	b.WriteString("\t\tiifname . oifname @pairs counter drop\n\t}\n}\n")
	return b.String(), nil
}

// parseDropped sums the counters of the partition's table in nft's JSON listing.
func parseDropped(listing []byte) (d Dropped, ok bool, err error) {
	var doc struct {
		Objects []struct {
			Rule *struct {
				Table string
				Expr  []struct{ Counter *Dropped }
			}
		} `json:"nftables"`
	}
	if err := json.Unmarshal(listing, &doc); err != nil {
		return d, false, fmt.Errorf("nft listing: %w", err)
	}
	for _, o := range doc.Objects {
		if o.Rule == nil || o.Rule.Table != partitionTable {
			continue
		}
		for _, e := range o.Rule.Expr {
			if e.Counter != nil {
				d.Packets += e.Counter.Packets
				d.Bytes += e.Counter.Bytes
				ok = true
			}
		}
	}
	return d, ok, nil
}

package containernet

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/trust"
)

const (
	// rosterFile holds the roster in the state directory.
	rosterFile = "peers.json"
	// rosterFormat is the format of that file. Version 0.4 writes no number, and ignores the fields that it lacks.
	rosterFormat = 3
	// safeRosterFormat is the number that a host writes. Version 0.5 rejects a higher one, but can safely ignore the newer fields.
	safeRosterFormat = 2
)

// A roster decides which records a host acts on, and is stored so that the host can restore
// its routes without its agent. It is not safe for concurrent use.
//
// Every member can write every record. With WireGuard in a secured cluster, the roster
// therefore admits only a record that its host has signed, for a subnet that belongs to that
// host. A subnet belongs to the first host that announces it, until the pool names another.
type roster struct {
	Format  int                    `json:"format"`
	Hosts   []Host                 `json:"hosts"`   // the admitted records
	Checked bool                   `json:"checked"` // Hosts was admitted for WireGuard
	Owners  map[netip.Prefix]owner `json:"owners"`

	verifier *trust.Verifier             // nil in an unsecured cluster
	verdicts map[[sha256.Size]byte]error // of verifier, for the records of the last update
}

type owner struct {
	Name  string `json:"name"`
	Token uint64 `json:"token"` // according to the pool; 0 if the host has only announced the subnet
}

// loadRoster reads the roster in dir. It returns an empty one if there is none, and with an error.
func loadRoster(dir string) (*roster, error) {
	r := &roster{Format: safeRosterFormat, Owners: map[netip.Prefix]owner{}}
	stored := roster{Format: rosterFormat}
	text, err := os.ReadFile(filepath.Join(dir, rosterFile))
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if stored.Format > rosterFormat {
		return r, fmt.Errorf("%s has format %d, which a newer version of meshkv wrote", rosterFile, stored.Format)
	}
	if err == nil && stored.Owners != nil {
		*r, r.Format = stored, safeRosterFormat
		r.Hosts = slices.DeleteFunc(r.Hosts, func(h Host) bool { return !h.valid() })
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return r, err
}

// stored returns the hosts on which self may act before its agent has answered.
func (r *roster) stored(self Host) []Host {
	if self.WireGuard != nil && !r.Checked {
		return nil
	}
	return r.Hosts
}

func (r *roster) setVerifier(v *trust.Verifier) { r.verifier, r.verdicts = v, nil }

// notePool takes the owners of subnets from the pool. An older allocation, which a restore
// has brought back, does not displace a host that still announces the subnet.
func (r *roster) notePool(p *pool) {
	for _, b := range p.blocks {
		subnet := p.network.subnetAt(b.First)
		if o := r.Owners[subnet]; uint64(b.Token) > o.Token || !slices.ContainsFunc(r.Hosts, func(h Host) bool { return h.Name == o.Name && h.Subnet == subnet }) {
			r.Owners[subnet] = owner{b.Label, uint64(b.Token)}
		}
	}
}

// update replaces r.Hosts, given the current records. It returns the reason for each record
// that it has rejected.
func (r *roster) update(self Host, records []Host) (rejected map[string]error) {
	records = slices.DeleteFunc(slices.Clone(records), func(h Host) bool { return h.Removed || h.Network != self.Network })
	slices.SortFunc(records, byPrecedence)
	previous, keys := map[string]Host{}, map[wireguard.Key]string{}
	for _, h := range append(slices.Clip(r.Hosts), self) {
		if h.WireGuard != nil {
			keys[h.WireGuard.Key] = h.Name
		}
	}
	for _, h := range r.Hosts {
		previous[h.Name] = h
	}
	if r.Checked = self.WireGuard != nil; !r.Checked {
		r.Hosts = records
		return nil
	}

	known := r.verdicts
	r.Hosts, r.verdicts, rejected = nil, map[[sha256.Size]byte]error{}, map[string]error{}
	if r.Owners[self.Subnet].Name == "" {
		r.Owners[self.Subnet] = owner{Name: self.Name}
	}
	for _, h := range records {
		err := r.check(h, keys, known)
		if err != nil {
			rejected[h.Name] = err
			// A forged record must not cut off its host, which may be unable to correct it.
			if old, ok := previous[h.Name]; ok {
				h, err = old, r.check(old, keys, known)
			}
		}
		if err == nil {
			r.Hosts, keys[h.WireGuard.Key] = append(r.Hosts, h), h.Name
		}
	}
	return rejected
}

var errNoKey = errors.New("it announces no WireGuard key")

// check returns why h cannot be admitted. If it can, and its subnet has no owner, h becomes
// the owner. keys names the host of each key, and known holds the previous verdicts.
func (r *roster) check(h Host, keys map[wireguard.Key]string, known map[[sha256.Size]byte]error) error {
	if h.WireGuard == nil {
		return errNoKey
	}
	if other := keys[h.WireGuard.Key]; other != "" && other != h.Name {
		return fmt.Errorf("its key belongs to %s", other)
	}
	if r.verifier == nil {
		return nil
	}
	statement, extension := h.statement(), h.extension()
	id := sha256.Sum256(fmt.Appendf(nil, "%s %x %x %s %x", statement, h.Attestation.Certificate, h.Attestation.Signature, extension, h.ExtensionSignature))
	verdict, ok := known[id]
	if !ok {
		verdict = r.verifier.Verify(h.Attestation, h.Name, []byte(statement))
		if verdict == nil && extension != "" {
			verdict = r.verifier.Verify(trust.Attestation{Certificate: h.Attestation.Certificate, Signature: h.ExtensionSignature}, h.Name, []byte(extension))
		}
	}
	if r.verdicts[id] = verdict; verdict != nil {
		return verdict
	}
	if r.Owners[h.Subnet].Name == "" {
		r.Owners[h.Subnet] = owner{Name: h.Name}
	}
	if other := r.Owners[h.Subnet].Name; other != h.Name {
		return fmt.Errorf("%w: %v belongs to %s", errDisputed, h.Subnet, other)
	}
	return nil
}

// errDisputed means that only the pool can show whether a record is right.
var errDisputed = errors.New("the servers have not confirmed its subnet")

package mesh

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/pulse"
)

// The known-members file is small and is replaced atomically. Each line has one of
// these forms:
//
//	seed host:port
//	member name ip:port
//
// Malformed lines are ignored.
const (
	knownExt          = ".known"
	knownFileInterval = 20 * pulse.Beat // how often the file is rewritten, if it has changed
	knownFileEnough   = 8               // saved members beyond which a new member can wait for knownFileInterval
	maxStateFileSize  = 64 << 10        // read limit in bytes; far above what maxSeeds and maxFormer lines need
)

type knownFile struct {
	seeds   []string
	members []formerMember // at most maxFormer
}

// readKnownFile reads the known-members file. A missing file is treated as empty.
func readKnownFile(path string) (knownFile, error) {
	var k knownFile
	text, err := readText(path, maxStateFileSize)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errPartialRead) {
		return k, fmt.Errorf("mesh: read the file of known members: %w", err)
	}
	for line := range strings.Lines(text) {
		w := strings.Fields(line)
		switch {
		case len(w) == 2 && w[0] == "seed" && len(k.seeds) < maxSeeds && len(w[1]) <= maxAddr:
			if _, _, err := net.SplitHostPort(w[1]); err == nil {
				k.seeds = append(k.seeds, w[1])
			}
		case len(w) == 3 && w[0] == "member" && len(k.members) < maxFormer && checkName(w[1]) == nil:
			if _, err := netip.ParseAddrPort(w[2]); err == nil {
				k.members = append(k.members, formerMember{name: w[1], addr: w[2]})
			}
		}
	}
	return k, nil
}

// errPartialRead means that an I/O error occurred after the file was opened.
var errPartialRead = errors.New("an I/O error left the file partly read")

// readText reads at most limit bytes of a file. If the error is errPartialRead, it also
// returns the text read so far.
func readText(path string, limit int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit))
	if err != nil {
		err = fmt.Errorf("%w: %w", errPartialRead, err)
	}
	return string(text), err
}

func (k knownFile) text() []byte {
	var b bytes.Buffer
	for _, s := range k.seeds {
		fmt.Fprintf(&b, "seed %s\n", s)
	}
	for _, m := range k.members {
		fmt.Fprintf(&b, "member %s %s\n", m.name, m.addr)
	}
	return b.Bytes()
}

// SavedSeeds returns the seeds that are saved for a mesh with the given [Config.SnapshotPath].
func SavedSeeds(snapshotPath string) ([]string, error) {
	k, err := readKnownFile(snapshotPath + knownExt)
	return k.seeds, err
}

// SaveSeeds saves seeds as a run with them in [Config.Join] would. No mesh may be running
// with this [Config.SnapshotPath].
func SaveSeeds(snapshotPath string, seeds []string) error {
	k, err := readKnownFile(snapshotPath + knownExt)
	if err != nil {
		return err
	}
	k.seeds = seeds
	return durable.ReplaceFile(snapshotPath+knownExt, k.text())
}

// loadSavedMembers loads the members and seeds saved by earlier runs. The saved seeds
// are used only if none are configured, so that a node that once had seeds can rejoin
// without them.
func (m *Mesh) loadSavedMembers() error {
	members, err := readSnapshot(m.cfg.SnapshotPath)
	if err != nil {
		return err
	}
	k, err := readKnownFile(m.cfg.SnapshotPath + knownExt)
	if err != nil {
		return err
	}
	if len(m.cfg.Join) == 0 {
		m.cfg.Join = k.seeds
	}
	// Prefer the entries from version 0.1's serf snapshot. This version deletes the
	// snapshot when it writes the known-members file, so a snapshot that still exists
	// is the newer of the two.
	for _, f := range k.members {
		if !slices.ContainsFunc(members, func(o formerMember) bool { return o.name == f.name }) {
			members = append(members, f)
		}
	}
	m.savedMembers = members
	return nil
}

// persistLoop keeps two files up to date. It writes the identity file whenever the
// cluster state changes. It writes the known-members file:
//
//   - at startup, so that even a short-lived process leaves the file behind;
//   - every knownFileInterval, and at shutdown;
//   - as soon as a member joins or changes its address, unless knownFileEnough saved
//     addresses are current. If this node crashes and returns at another address, the
//     file may be its only way back to the cluster.
func (m *Mesh) persistLoop(ctx context.Context) {
	identity, members := stateFile{path: m.cfg.IdentityPath}, stateFile{}
	if m.cfg.SnapshotPath != "" {
		members.path = m.cfg.SnapshotPath + knownExt
	}
	last := m.savedMembers
	due := time.NewTimer(knownFileInterval / 10)
	defer due.Stop()
	for saveMembers := true; ; {
		ended := ctx.Err() != nil
		b := m.clusterSnapshot.Load()
		m.writeIfChanged(&identity, identityFile{node: m.node, hadPeers: b.hadPeers, clusterIDs: b.ids}.text())
		if members.path != "" && (saveMembers || ended) {
			m.mu.Lock()
			last = m.roster.membersToSave(last)
			m.mu.Unlock()
			if m.writeIfChanged(&members, knownFile{seeds: m.cfg.Join, members: last}.text()) {
				os.Remove(m.cfg.SnapshotPath) // remove version 0.1's snapshot, which the new file replaces
			}
		}
		if ended {
			return
		}
		saveMembers = false
		select {
		case <-m.clusterChanged:
		case <-m.memberAlive:
			m.mu.Lock()
			saveMembers = m.roster.countCurrent(last) < knownFileEnough
			m.mu.Unlock()
		case <-ctx.Done():
		case <-due.C:
			due.Reset(knownFileInterval)
			saveMembers = true
		}
	}
}

type stateFile struct {
	path    string // empty disables the file
	written []byte
}

// writeIfChanged atomically replaces the contents of the file f with text, unless the
// same text was written last time. It reports whether it wrote the file.
func (m *Mesh) writeIfChanged(f *stateFile, text []byte) (replaced bool) {
	if f.path == "" || bytes.Equal(text, f.written) {
		return false
	}
	if err := durable.ReplaceFile(f.path, text); err != nil {
		m.cfg.Logger.Warn("cannot write a membership state file; after a restart, this node may not remember its identity or its peers", "path", f.path, "err", err)
		return false
	}
	f.written = text
	return true
}

// countCurrent returns how many of the saved members are alive at the saved address.
func (r *roster) countCurrent(saved []formerMember) (n int) {
	for _, f := range saved {
		if rec := r.records[f.name]; rec != nil && rec.member.Status == StatusAlive && cmp.Or(rec.path.LinkedAddr, rec.member.Addr) == f.addr {
			n++
		}
	}
	return n
}

// membersToSave returns up to maxFormer members for a later run to dial. The argument
// last is the previously saved list. Live members from that list come first, so that
// the list stays stable as members join. Other live members come next, then failed and
// former members.
func (r *roster) membersToSave(last []formerMember) []formerMember {
	var out []formerMember
	have := make(map[string]bool)
	add := func(name, addr string) {
		if len(out) < maxFormer && !have[name] {
			have[name] = true
			out = append(out, formerMember{name: name, addr: addr})
		}
	}
	for _, f := range last {
		if rec := r.records[f.name]; rec != nil && rec.member.Status == StatusAlive {
			add(f.name, cmp.Or(rec.path.LinkedAddr, rec.member.Addr))
		}
	}
	for _, s := range []Status{StatusAlive, StatusFailed} {
		for _, rec := range r.order {
			if len(out) == maxFormer {
				break
			}
			// Skip members that this node knows only from other nodes' records (see
			// AddFailed), because they may belong to another cluster.
			if rec.member.Status == s && !rec.left() && !rec.secondhand {
				add(rec.member.Name, cmp.Or(rec.path.LinkedAddr, rec.member.Addr))
			}
		}
	}
	for _, f := range slices.Backward(r.former) { // the latest entry of a name wins
		add(f.name, f.addr)
	}
	coldsort.SortFunc(out, func(a, b formerMember) int { return strings.Compare(a.name, b.name) })
	return out
}

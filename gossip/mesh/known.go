package mesh

import (
	"bytes"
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

	"github.com/meshkv/meshkv/internal/durable"
	"github.com/meshkv/meshkv/internal/pulse"
)

// The file of known members is small, is replaced in one step, and has one line for each:
//
//	seed host:port
//	member name ip:port
//
// What cannot be read is skipped.
const (
	knownExt  = ".known"
	knownPace = 20 * pulse.Beat // of writing it
	maxKnown  = 64 << 10        // bytes; maxSeeds and maxFormer lines are far shorter
)

type known struct {
	seeds   []string
	members []former // at most maxFormer
}

// readKnown reads the file. One that does not exist is empty.
func readKnown(path string) (known, error) {
	var k known
	text, err := readText(path, maxKnown)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errPartly) {
		return k, fmt.Errorf("mesh: known members: %w", err)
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
				k.members = append(k.members, former{name: w[1], addr: w[2]})
			}
		}
	}
	return k, nil
}

// errPartly: not all of a file could be read.
var errPartly = errors.New("reading broke off")

// readText reads a file, or the beginning of a longer one. With errPartly it returns what could be read.
func readText(path string, limit int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit))
	if err != nil {
		err = fmt.Errorf("%w: %w", errPartly, err)
	}
	return string(text), err
}

func (k known) text() []byte {
	var b bytes.Buffer
	for _, s := range k.seeds {
		fmt.Fprintf(&b, "seed %s\n", s)
	}
	for _, m := range k.members {
		fmt.Fprintf(&b, "member %s %s\n", m.name, m.addr)
	}
	return b.Bytes()
}

// recall takes what earlier processes knew. Configured seeds replace those of the file; without any, those of the
// file are used, so that a node that was started with them once finds the cluster again without.
func (m *Mesh) recall() error {
	members, err := readSnapshot(m.cfg.SnapshotPath)
	if err != nil {
		return err
	}
	k, err := readKnown(m.cfg.SnapshotPath + knownExt)
	if err != nil {
		return err
	}
	if len(m.cfg.Join) == 0 {
		m.cfg.Join = k.seeds
	}
	for _, f := range k.members { // the released program's file is the newer one, where it has the name
		if !slices.ContainsFunc(members, func(o former) bool { return o.name == f.name }) {
			members = append(members, f)
		}
	}
	m.recalled = members
	return nil
}

// keepFiles writes what a later process is to know: the cluster of this node when that changes, and whom it knows every
// knownPace, at the start, since a process that dies young shall remember, too, and at the end.
func (m *Mesh) keepFiles(ctx context.Context) {
	identity, members := keptFile{path: m.cfg.IdentityPath}, keptFile{}
	if m.cfg.SnapshotPath != "" {
		members.path = m.cfg.SnapshotPath + knownExt
	}
	last := m.recalled
	due := time.NewTimer(knownPace / 10)
	defer due.Stop()
	for look := true; ; {
		ended := ctx.Err() != nil
		b := m.told.Load()
		m.keep(&identity, identityFile{node: m.node, company: b.company, begun: b.begun}.text())
		if look || ended {
			m.mu.Lock()
			last = m.roster.known(last)
			m.mu.Unlock()
			if m.keep(&members, known{seeds: m.cfg.Join, members: last}.text()) {
				os.Remove(m.cfg.SnapshotPath) // of the released program, which reads this one, too
			}
		}
		if ended {
			return
		}
		look = false
		select {
		case <-m.identityC:
		case <-ctx.Done():
		case <-due.C:
			due.Reset(knownPace)
			look = true
		}
	}
}

type keptFile struct {
	path    string // "": there is none
	written []byte
}

// keep replaces the file if the text is another one.
func (m *Mesh) keep(f *keptFile, text []byte) (replaced bool) {
	if f.path == "" || bytes.Equal(text, f.written) {
		return false
	}
	if err := durable.ReplaceFile(f.path, text); err != nil {
		m.cfg.Logger.Warn("file not written", "path", f.path, "err", err)
		return false
	}
	f.written = text
	return true
}

// known are at most maxFormer members to whom a later process may turn: alive ones first, and of these
// who was in the last list, so that it does not change with every member that comes; then failed and former ones.
func (r *roster) known(last []former) []former {
	var out []former
	have := make(map[string]bool)
	add := func(name, addr string) {
		if len(out) < maxFormer && !have[name] {
			have[name] = true
			out = append(out, former{name: name, addr: addr})
		}
	}
	for _, f := range last {
		if rec := r.records[f.name]; rec != nil && rec.member.Status == StatusAlive {
			add(f.name, r.view(rec).Addr)
		}
	}
	for _, s := range []Status{StatusAlive, StatusFailed} {
		for _, rec := range r.order {
			if rec.member.Status == s && !rec.left() {
				add(rec.member.Name, r.view(rec).Addr)
			}
		}
	}
	for _, f := range r.former {
		add(f.name, f.addr)
	}
	slices.SortFunc(out, func(a, b former) int { return strings.Compare(a.name, b.name) })
	return out
}

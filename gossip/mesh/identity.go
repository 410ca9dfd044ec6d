package mesh

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A NodeID is made with a data directory and stays with it. A copied directory has the same one; the incarnation, new at
// each start, tells the two apart.
type NodeID uint64

// String gives the id as status and logs show it.
func (id NodeID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// identityFile is what a node keeps of itself, a line each:
//
//	node ID
//	company                 another member has been met
//	cluster ID BORN         a beginning, the oldest first
//
// Lines of other kinds are skipped.
type identityFile struct {
	node    NodeID
	company bool
	begun   []Beginning
}

var errIdentity = errors.New("mesh: identity file")

// readIdentity reads the file. Its node is 0 if there is none.
func readIdentity(path string) (id identityFile, err error) {
	text, err := readText(path, maxKnown)
	if errors.Is(err, fs.ErrNotExist) {
		return id, nil
	}
	if err != nil {
		return id, fmt.Errorf("%w: %w", errIdentity, err)
	}
	for line := range strings.Lines(text) {
		w := strings.Fields(line)
		switch {
		case len(w) == 2 && w[0] == "node":
			n, err := strconv.ParseUint(w[1], 16, 64)
			if err != nil {
				return identityFile{}, fmt.Errorf("%w: node %q", errIdentity, w[1])
			}
			id.node = NodeID(n)
		case len(w) == 1 && w[0] == "company":
			id.company = true
		case len(w) == 3 && w[0] == "cluster":
			n, err := strconv.ParseUint(w[1], 16, 32)
			born, berr := strconv.ParseUint(w[2], 10, 32)
			if err != nil || berr != nil || len(id.begun) == maxBeginnings {
				return identityFile{}, fmt.Errorf("%w: cluster %q", errIdentity, w[1])
			}
			id.begun = append(id.begun, Beginning{ID: uint32(n), Born: uint32(born)})
		}
	}
	if id.node == 0 {
		return identityFile{}, fmt.Errorf("%w: it names no node", errIdentity)
	}
	slices.SortFunc(id.begun, Beginning.Compare)
	return id, nil
}

// ReadBeginning reads the file at Config.IdentityPath: how the cluster of the directory began, the zero Beginning if it knows
// none, and whether its node has met another one.
func ReadBeginning(path string) (b Beginning, company bool, err error) {
	id, err := readIdentity(path)
	if len(id.begun) > 0 {
		b = id.begun[0]
	}
	return b, id.company, err
}

func (id identityFile) text() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "node %v\n", id.node)
	if id.company {
		b.WriteString("company\n")
	}
	for _, g := range id.begun {
		fmt.Fprintf(&b, "cluster %v %d\n", g, g.Born)
	}
	return b.Bytes()
}

// recognize takes what earlier processes of the directory knew of themselves. The roster remembers whom they knew; serf's
// file names this node as well.
func (m *Mesh) recognize(now time.Time) {
	b := belonging{fresh: true}
	if m.cfg.IdentityPath != "" {
		id, err := readIdentity(m.cfg.IdentityPath)
		if err != nil {
			m.cfg.Logger.Warn("identity not read: this node takes a new one, and learns its cluster from its peers", "err", err)
		}
		m.node = id.node
		if m.node == 0 {
			m.node = NodeID(max(1, rand.Uint64()))
		}
		b = belonging{begun: id.begun, company: id.company, fresh: len(id.begun) == 0 && err == nil}
	}
	b.company = b.company || len(m.roster.former) > 0
	b.fresh = b.fresh && len(m.recalled) == 0
	if len(m.cfg.Join) > 0 || b.company {
		b.seeks = now.Add(seekFor)
	}
	m.roster.belongs = b
	m.told.Store(&b)
}

// identity is how this process introduces itself at this moment.
func (m *Mesh) identity() hello {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.introduction()
}

// introduction is identity with mu held.
func (m *Mesh) introduction() hello {
	h, b := m.roster.self, m.roster.belongs
	h.begun, h.company, h.linked, h.leaving = b.begun, b.company, len(m.byName) > 0, m.ending || m.roster.left
	return h
}

// NodeID is the id of the data directory, 0 without one.
func (m *Mesh) NodeID() NodeID { return m.node }

// Cluster is how the cluster of this node began; false if that is not known yet.
func (m *Mesh) Cluster() (Beginning, bool) {
	if b := m.told.Load(); len(b.begun) > 0 {
		return b.begun[0], true
	}
	return Beginning{}, false
}

// Seeking says whether this node has just started, and looks for those that it was told to join or knew before.
func (m *Mesh) Seeking() bool { return time.Now().Before(m.told.Load().seeks) }

// Begin says how the cluster began, if nobody has told this node yet.
func (m *Mesh) Begin(b Beginning) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.roster.belongs.begun) == 0 {
		m.roster.belongs.known = time.Now().Add(knownFor)
		m.learnBeginnings([]Beginning{b})
	}
}

// learnBeginnings takes what a member of the cluster knows. mu is held.
func (m *Mesh) learnBeginnings(begun []Beginning) {
	if len(begun) > 0 && m.roster.belongs.add(begun) {
		m.spreadBelonging()
	}
}

// meet lets the roster decide to which cluster peer and this node belong. mu is held.
func (m *Mesh) meet(peer hello, dialed, invited bool) refusal {
	b := &m.roster.belongs
	was := *b
	v := b.meet(time.Now(), peer, dialed, invited)
	if was.company != b.company || !slices.Equal(was.begun, b.begun) {
		m.spreadBelonging()
	}
	return v
}

// spreadBelonging tells peers, membership and the disk to which cluster this node belongs. mu is held.
func (m *Mesh) spreadBelonging() {
	b := m.roster.belongs
	before := m.told.Swap(&b)
	signal(m.identityC)
	if slices.Equal(before.begun, b.begun) {
		return
	}
	m.cfg.Logger.Info("this node belongs to a cluster", "cluster", b.begun[0].String())
	for _, l := range m.byName {
		l.tellBegun(b.begun)
	}
	m.retag()
}

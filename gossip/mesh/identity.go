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

	"github.com/meshkv/meshkv/internal/base/wait"
)

// A NodeID is a random ID that is generated when a data directory is created, and is
// stored in it. A node that runs on a copy of the directory has the same NodeID. The
// two nodes differ only in their incarnations, which change at each start.
type NodeID uint64

// String formats the ID as 16 hexadecimal digits.
func (id NodeID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// identityFile is the content of the file at Config.IdentityPath. It has one item per
// line:
//
//	node ID          the NodeID
//	company          present once the node has connected to another member
//	cluster ID BORN  one line per cluster ID, oldest first
//
// Unknown lines are ignored.
type identityFile struct {
	node       NodeID
	hadPeers   bool
	clusterIDs []ClusterID
}

var errIdentity = errors.New("mesh: identity file")

// readIdentity reads the identity file. If the file does not exist, it returns the zero
// value.
func readIdentity(path string) (id identityFile, err error) {
	text, err := readText(path, maxStateFileSize)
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
				return identityFile{}, fmt.Errorf("%w: the file is corrupt: invalid node ID %q", errIdentity, w[1])
			}
			id.node = NodeID(n)
		case len(w) == 1 && w[0] == "company":
			id.hadPeers = true
		case len(w) == 3 && w[0] == "cluster":
			n, err := strconv.ParseUint(w[1], 16, 32)
			born, berr := strconv.ParseUint(w[2], 10, 32)
			if err != nil || berr != nil || len(id.clusterIDs) == maxClusterIDs {
				return identityFile{}, fmt.Errorf("%w: the file is corrupt: invalid or excess entry for cluster ID %q", errIdentity, w[1])
			}
			id.clusterIDs = append(id.clusterIDs, ClusterID{ID: uint32(n), Born: uint32(born)})
		}
	}
	if id.node == 0 {
		return identityFile{}, fmt.Errorf("%w: the file is corrupt: node ID is missing", errIdentity)
	}
	slices.SortFunc(id.clusterIDs, ClusterID.Compare)
	return id, nil
}

// ReadClusterID reads the file at Config.IdentityPath. It returns the cluster ID, which
// is zero if the node knows none, and whether the node has ever connected to another
// member.
func ReadClusterID(path string) (b ClusterID, hadPeers bool, err error) {
	id, err := readIdentity(path)
	if len(id.clusterIDs) > 0 {
		b = id.clusterIDs[0]
	}
	return b, id.hadPeers, err
}

func (id identityFile) text() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "node %v\n", id.node)
	if id.hadPeers {
		b.WriteString("company\n")
	}
	for _, g := range id.clusterIDs {
		fmt.Fprintf(&b, "cluster %v %d\n", g, g.Born)
	}
	return b.Bytes()
}

// loadIdentity restores the node ID and cluster IDs of earlier runs.
//
// It must run after the saved members have been added to m.roster.former, which it
// checks to see whether this node has ever had a peer. (m.savedMembers would not do,
// because that list may include this node itself.)
func (m *Mesh) loadIdentity(now time.Time) {
	b := clusterState{fresh: true}
	if m.cfg.IdentityPath != "" {
		id, err := readIdentity(m.cfg.IdentityPath)
		if err != nil {
			m.cfg.Logger.Warn("cannot read the identity file; creating a new node ID and learning the cluster ID from peers", "err", err)
		}
		m.node = id.node
		if m.node == 0 {
			m.node = NodeID(max(1, rand.Uint64()))
		}
		b = clusterState{ids: id.clusterIDs, hadPeers: id.hadPeers, fresh: len(id.clusterIDs) == 0 && err == nil}
	}
	b.hadPeers = b.hadPeers || len(m.roster.former) > 0
	b.fresh = b.fresh && len(m.savedMembers) == 0
	if len(m.roster.seeds) > 0 || b.hadPeers {
		b.searchUntil = now.Add(seedSearchWindow)
	}
	m.roster.cluster = b
	m.clusterSnapshot.Store(&b)
}

// currentHello returns the hello that this process would send now.
func (m *Mesh) currentHello() hello {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.currentHelloLocked()
}

// currentHelloLocked is like currentHello, but m.mu must be held.
func (m *Mesh) currentHelloLocked() hello {
	h, b := m.roster.self, m.roster.cluster
	h.clusterIDs, h.hadPeers, h.linked, h.leaving = b.ids, b.hadPeers, len(m.byName) > 0, m.ending || m.roster.left
	return h
}

// NodeID returns the ID of the data directory, or 0 if there is none.
func (m *Mesh) NodeID() NodeID { return m.node }

// Cluster returns the ID of this node's cluster, or false if it is not known yet.
func (m *Mesh) Cluster() (ClusterID, bool) {
	if b := m.clusterSnapshot.Load(); len(b.ids) > 0 {
		return b.ids[0], true
	}
	return ClusterID{}, false
}

// Seeking reports whether this node has just started and is still trying to reach its
// seeds or previously known members.
func (m *Mesh) Seeking() bool { return time.Now().Before(m.clusterSnapshot.Load().searchUntil) }

// InitClusterID sets the cluster ID, unless this node already has one.
func (m *Mesh) InitClusterID(b ClusterID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.roster.cluster.ids) == 0 {
		m.roster.cluster.rejoinUntil = time.Now().Add(rejoinWindow)
		m.mergeClusterIDs([]ClusterID{b})
	}
}

// mergeClusterIDs adds the cluster IDs known to another member of the cluster. m.mu
// must be held.
func (m *Mesh) mergeClusterIDs(ids []ClusterID) {
	if len(ids) > 0 && m.roster.cluster.add(ids) {
		m.publishClusterState()
	}
}

// admitToCluster calls clusterState.admit and publishes any resulting change. m.mu must
// be held.
func (m *Mesh) admitToCluster(peer hello, dialed, viaSeed bool) refusal {
	b := &m.roster.cluster
	was := *b
	v := b.admit(time.Now(), peer, dialed, viaSeed)
	if was.hadPeers != b.hadPeers || !slices.Equal(was.ids, b.ids) {
		m.publishClusterState()
	}
	return v
}

// publishClusterState propagates a change of the cluster state to the identity file,
// the linked peers and the serf tags. m.mu must be held.
func (m *Mesh) publishClusterState() {
	b := m.roster.cluster
	before := m.clusterSnapshot.Swap(&b)
	m.swim.ForgetAdmissions()
	wait.Notify(m.clusterChanged)
	if slices.Equal(before.ids, b.ids) {
		return
	}
	m.cfg.Logger.Info("cluster ID set", "cluster", b.ids[0].String())
	for _, l := range m.byName {
		l.sendClusterIDs(b.ids)
	}
	m.updateTags()
}

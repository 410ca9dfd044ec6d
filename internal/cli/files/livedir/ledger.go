package livedir

import (
	"cmp"
	"crypto/rand"
	"io/fs"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	// ledgerFormat is the number of the format of a ledger and a manifest.
	ledgerFormat = 1
	// maxVersions bounds ledger.Versions. It exceeds the number of pushes that a rollback can select.
	maxVersions = 32
)

// A ledger records which entries of the directory belong to sync, and what they have replaced. It
// is durable before a switch changes the first entry.
type ledger struct {
	Format int `json:"format"`
	// Temp is the name under which a file is written before its rename. It is random, so that a
	// web server's clients cannot guess it.
	Temp string `json:"temp"`
	Top  entry  `json:"top"` // the directory itself, in case it is deleted
	// Current is the tree of the last switch that has finished. Unsettled means that another has started.
	Current   string `json:"current,omitempty"`
	Unsettled bool   `json:"unsettled,omitempty"`
	// Owned has the fingerprints that sync may have left at each of its paths. Any other is an edit.
	Owned map[string][]string `json:"owned"`
	// HostDirs has the original modes of the owned directories that sync did not create, and so does not remove.
	HostDirs map[string]fs.FileMode `json:"host_dirs"`
	// Versions lists what the directory has held: first no push, and then the most recent one last.
	Versions []version `json:"versions"`
	Adopted  bool      `json:"adopted,omitempty"` // a push has replaced a file of the host
	// Takeovers has, oldest first, what the host had at a path whenever a push took it over, until a switch restores that.
	Takeovers map[string][]takeover `json:"takeovers"`
	// Edits has the last edit that sync has undone at a path, until sync knows that the path is not excluded.
	Edits manifest `json:"edits"`
	// Limits has the most that a push may grant at each path that the host has made private.
	Limits map[string]fs.FileMode `json:"limits"`
	// Removed has the last attributes of the files and directories that a push has removed, in case they return.
	Removed manifest `json:"removed"`
	// Left has the fingerprints of the pushed files that exclusions have left to the host, for an erasure.
	Left map[string][]string `json:"left"`
	// HandedBack lists the paths of Left at which the switch to Current has restored an original.
	HandedBack []string `json:"handed_back,omitempty"`
	// Previous is the tree before Current, and PreviousDisplaced what a revert to it restores. Versions
	// lacks that after an erasure.
	Previous          string   `json:"previous,omitempty"`
	PreviousDisplaced manifest `json:"previous_displaced,omitempty"`
}

// A version is a set of pushed files that the directory has held.
type version struct {
	Index plan.Hash `json:"index"`
	// Displaced has the host's entries that later switches have replaced. A return to the version restores them.
	Displaced manifest `json:"displaced"`
}

func versionOf(index plan.Index) plan.Hash { return plan.Sum(index.Encode()) }

func newLedger() ledger {
	return ledger{
		Format: ledgerFormat, Temp: plan.StateDir + "-" + rand.Text(),
		Owned: make(map[string][]string), HostDirs: make(map[string]fs.FileMode), Limits: make(map[string]fs.FileMode),
		Takeovers: make(map[string][]takeover), Edits: make(manifest),
		Removed: make(manifest), Left: make(map[string][]string),
		Versions: []version{{Index: versionOf(plan.Index{}), Displaced: make(manifest)}},
	}
}

func (l *ledger) owns(name string) bool { return len(l.Owned[name]) > 0 }

// own records that sync may leave e at a path.
func (l *ledger) own(name string, e entry) {
	if !slices.Contains(l.Owned[name], e.fingerprint()) {
		l.Owned[name] = append(l.Owned[name], e.fingerprint())
	}
}

// noteHostMode records that the host has chosen the mode of e.
func (l *ledger) noteHostMode(name string, e entry) {
	delete(l.Limits, name)
	if e.private() {
		l.Limits[name] = e.ceiling()
	}
}

// noteRemoval remembers the attributes of an entry. At the bound, an entry that is not private makes way.
func (l *ledger) noteRemoval(name string, e entry) {
	for other, old := range l.Removed {
		if len(l.Removed) < plan.MaxFiles {
			break
		}
		if !old.private() {
			delete(l.Removed, other)
		}
	}
	if len(l.Removed) < plan.MaxFiles {
		l.Removed[name] = entry{Kind: e.Kind, Mode: e.Mode, UID: e.UID, GID: e.GID, Xattrs: e.Xattrs}
	}
}

// limit removes from a mode what the host has denied at a path.
func (l *ledger) limit(name string, mode fs.FileMode) fs.FileMode {
	return mode & cmp.Or(l.Limits[name], fs.ModePerm)
}

// held returns the version with an index, or the zero version.
func (l *ledger) held(index plan.Hash) version {
	for _, v := range l.Versions {
		if v.Index == index {
			return v
		}
	}
	return version{}
}

// displace records an entry of the host that a switch is about to replace.
func (l *ledger) displace(name string, e entry) {
	for _, v := range l.Versions {
		// A newer original supersedes an older one, whose saved file it may have overwritten.
		if former, known := v.Displaced[name]; !known || former.isLeaf() && e.isLeaf() {
			v.Displaced[name] = e
		}
	}
	if e.Kind == directory {
		l.HostDirs[name] = e.Mode
	}
}

// displaceLeftover is like displace for a file of Left, which must not take the place of an original.
func (l *ledger) displaceLeftover(name string, e entry) {
	for _, v := range l.Versions[1:] {
		if _, known := v.Displaced[name]; !known {
			v.Displaced[name] = e
		}
	}
}

// settle records the end of a switch. The entries that it has restored belong to the host again.
func (l *ledger) settle(id string, index plan.Hash, pushed manifest) {
	if id != l.Current {
		l.Previous, l.PreviousDisplaced = l.Current, maps.Clone(l.Versions[len(l.Versions)-1].Displaced)
	}
	l.Current, l.Unsettled = id, false
	clear(l.Owned)
	for name, e := range pushed {
		l.own(name, e)
		if l.Removed[name].Kind == e.Kind {
			delete(l.Removed, name)
		}
	}
	maps.DeleteFunc(l.HostDirs, func(name string, _ fs.FileMode) bool { return !l.owns(name) })
	if id == "" {
		clear(l.Versions[0].Displaced)
		return
	}
	l.Versions = slices.DeleteFunc(l.Versions, func(v version) bool { return v.Index == index })
	l.Versions = append(l.Versions, version{index, make(manifest)})
	if len(l.Versions) > maxVersions {
		l.Versions = slices.Delete(l.Versions, 1, 2)
	}
}

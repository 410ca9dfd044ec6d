package node

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// ErrDamaged indicates that the stored data of eventual keyspaces failed verification. [Start]
// returns it, along with [ErrDataDir], if no other member can replace what was lost. See [Salvage].
var ErrDamaged = storage.ErrDamaged

// A SalvageReport describes the result of [Salvage].
type SalvageReport struct {
	// DamagedFiles is the directory in which the damaged files are kept. It is empty if there
	// was no damage.
	DamagedFiles string `json:"damaged_files"`
	// Kept is the number of values that were readable, by keyspace.
	Kept map[string]int `json:"kept"`
	// Doubtful is the number of kept keys whose values may have been deleted or overwritten, by
	// keyspace. The file report.txt in DamagedFiles lists them.
	Doubtful map[string]int `json:"doubtful,omitempty"`
	// Lost describes what was unreadable or is doubtful, in lines for people to read.
	Lost string `json:"lost"`
	// StrongFiles is the directory of a server's strong keyspaces, which Salvage neither examines nor
	// repairs. It is empty if there is none.
	StrongFiles string `json:"strong_files,omitempty"`
}

// Salvage makes the damaged data directory of a stopped node usable again. It keeps every
// readable value of the eventual keyspaces, and moves the damaged files to a subdirectory. A key
// whose latest write was lost is missing, or has an earlier value. Salvage changes nothing if
// there is no damage, and does not examine strong keyspaces.
func Salvage(ctx context.Context, dataDir string) (SalvageReport, error) {
	r := SalvageReport{Kept: make(map[string]int)}
	if _, err := os.Stat(filepath.Join(dataDir, strongspace.Dir)); err == nil {
		r.StrongFiles = filepath.Join(dataDir, strongspace.Dir)
	}
	var err error
	r.DamagedFiles, err = storage.Scavenge(ctx, dataDir, storedNames, func(st *storage.State, loss damage.Loss) error {
		dropDamagedMirrors(st, loss)
		for text, ks := range st.Keyspaces {
			id, err := system.ParseID(text)
			if err != nil || system.IsInternal(id.Name) {
				continue
			}
			r.Kept[id.Name] += ks.Len()
			if n := len(loss.Keyspaces[text].Doubtful); n > 0 {
				if r.Doubtful == nil {
					r.Doubtful = make(map[string]int)
				}
				r.Doubtful[id.Name] += n
			}
		}
		r.Lost = loss.String()
		return incarnation.ForgetCleanStop(dataDir)
	})
	if err != nil {
		return SalvageReport{}, fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	return r, nil
}

// storedNames is a storage.NameGuess. It returns the system keyspaces, and those that the registry lists.
func storedNames(found map[string][]*crdt.Cell) []string {
	names := holdings.System()
	for _, c := range found[holdings.Catalog] {
		var life holdings.Life
		if system.IsListed(c.Key) && json.Unmarshal(c.Value, &life) == nil && !life.Removed {
			names = append(names, holdings.ID{Name: c.Key, Gen: life.Generation}.String())
		}
	}
	return names
}

// salvageStore salvages the node's store, which has failed with cause, provided that other
// members replicate whatever was lost. Otherwise it changes nothing. Unlike [Salvage], it keeps no
// doubtful value, because no operator checks it.
func (n *Node) salvageStore(ctx context.Context, cause error) error {
	dir := n.cfg.DataDir
	wishes, err := replicas.StoredWishes(dir, n.cfg.Keyspaces)
	if err != nil {
		return fmt.Errorf("%w; salvaging it failed too: %w", cause, err)
	}
	var lost string
	var refusal error
	message := "store is damaged: kept the readable data, and will sync the rest from the peers"
	keptIn, err := storage.Salvage(ctx, dir, func(st *storage.State, loss damage.Loss) error {
		lost = loss.Summary()
		if unique := n.unreplicatedLoss(st, loss, wishes); unique != "" {
			refusal = fmt.Errorf(`%w. Unreadable: %s. No other member has %s, so this node does not start, and has changed nothing. `+
				`To continue with the readable data, run "meshkv salvage %s" (in Go, node.Salvage), which keeps the damaged files`, cause, lost, unique, dir)
			return refusal
		}
		if loss.Empty() {
			message = "store is damaged: rebuilt it without losing data"
		}
		dropDamagedMirrors(st, loss)
		// Without a clock, a replica runs an initial sync, and does not serve its incomplete data.
		// Its cells that no peer has seen survive that sync.
		for name, ks := range st.Keyspaces {
			if _, damaged := loss.Keyspaces[name]; !damaged && !loss.WholeKeyspaces {
				continue
			}
			if len(ks.Cells) > 0 {
				st.Keyspaces[name] = storage.KeyspaceState{Cells: ks.Cells, Clock: crdt.NewClock()}
			} else {
				delete(st.Keyspaces, name)
			}
		}
		return incarnation.ForgetCleanStop(dir)
	})
	if refusal != nil {
		return refusal
	} else if err != nil {
		return fmt.Errorf("%w; salvaging it failed too: %w", cause, err)
	}
	n.log.Error(message, "err", cause, "unreadable", lost, "moved_to", keptIn)
	n.drops.Add("damaged_store")
	return nil
}

// dropDamagedMirrors removes the read-only replicas of strong keyspaces that may be incomplete.
// The servers supply them again.
func dropDamagedMirrors(st *storage.State, loss damage.Loss) {
	for text := range st.Keyspaces {
		_, damaged := loss.Keyspaces[text]
		if id, err := system.ParseID(text); err == nil && system.IsMirror(id.Name) && (damaged || loss.Unattributed()) {
			delete(st.Keyspaces, text)
		}
	}
}

// unreplicatedLoss describes the data that may have lost writes and that no other member
// replicates. It returns "" if there is none.
func (n *Node) unreplicatedLoss(st *storage.State, loss damage.Loss, wishes holdings.Wishes) string {
	affected := slices.Collect(maps.Keys(loss.Keyspaces))
	if loss.Unattributed() {
		affected = slices.AppendSeq(append(affected, holdings.Catalog), maps.Keys(st.Keyspaces))
		for _, c := range st.Keyspaces[holdings.Catalog].Cells { // the registry also lists the keyspaces that are lost entirely
			var life holdings.Life
			if json.Unmarshal(c.Value, &life) == nil && !life.Removed && loss.WholeKeyspaces && wishes.Want(c.Key) {
				affected = append(affected, c.Key)
			}
		}
	}
	others := n.otherMembers(st, loss)
	var unique []string
	for _, text := range affected {
		id, err := system.ParseID(text)
		if err != nil || system.IsMirror(id.Name) {
			continue
		}
		if len(others) == 0 {
			return "this node's data"
		}
		if !holdings.IsSystem(id.Name) && !slices.ContainsFunc(others, func(r *peers.Record) bool { return r.Holds(id.Name) }) {
			unique = append(unique, id.Name)
		}
	}
	if len(unique) == 0 {
		return ""
	}
	slices.Sort(unique)
	return "a replica of " + report.List(slices.Compact(unique))
}

// otherMembers returns the records of the other members, including failed ones, from the
// stored member directory. If damage has left none, a member that the mesh remembers is taken
// to replicate every keyspace.
func (n *Node) otherMembers(st *storage.State, loss damage.Loss) (others []*peers.Record) {
	directory := st.Keyspaces[holdings.Members]
	for _, c := range directory.Cells {
		r := new(peers.Record)
		ended := directory.Clock.Entry(c.Dot.Inc).Closed
		if c.Key != n.cfg.Name && !ended && json.Unmarshal(c.Value, r) == nil {
			others = append(others, r)
		}
	}
	if _, damaged := loss.Keyspaces[holdings.Members]; len(others) > 0 || !damaged && !loss.Unattributed() {
		return others
	}
	known, err := os.ReadFile(filepath.Join(n.cfg.DataDir, membersFile+".known"))
	if err != nil || !strings.Contains("\n"+string(known), "\nmember ") {
		return nil
	}
	return []*peers.Record{{Keyspaces: []string{holdings.Every}}}
}

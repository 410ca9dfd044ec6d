package removed

import (
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/node/internal/system"
)

// MarkDeliberate records that the keyspace of a mode that now has the name was not created by its first
// use, so that the restore of a removed one leaves its settings alone. A failure is only logged, because the
// keyspace works without the record.
func (k *Keeper) MarkDeliberate(name string, mode client.Mode) {
	number, exists := k.cfg.Current(name, mode)
	if !exists {
		return
	}
	if err := k.cfg.Registry.MarkDeliberate(system.Generation{Name: name, Mode: mode, Number: number}, k.cfg.Now()); err != nil {
		k.cfg.Logger.Warn("cannot record that a removed keyspace was recreated on purpose", "keyspace", name, "err", err)
	}
}

// NoteHidden records which eventual keyspace, if any, the strong keyspace g hides just before its removal.
// That one is no stub.
func (k *Keeper) NoteHidden(g system.Generation, ttl time.Duration) error {
	first, exists := k.cfg.Current(g.Name, client.ModeEventual)
	if exists {
		first++
	}
	return k.cfg.Registry.PutFirstStub(g, first, ttl)
}

// MarkRestored executes client.OpRecordCopy for the restore of a removed keyspace. The call's key is
// MODE/GENERATION after a restore under its own name, and MODE/GENERATION/TARGET/STATE after the merge
// of one replica's writes into the keyspace TARGET.
func (k *Keeper) MarkRestored(c *client.Call) error {
	g, rest, err := parseGeneration(c)
	if err != nil {
		return err
	}
	if rest == "" {
		return k.cfg.History.MarkRestored(g)
	}
	target, state, _ := strings.Cut(rest, "/")
	isState := original.IsState(state) || original.IsSettingsState(state)
	if !isState || system.CheckUserName(target) != nil {
		return fmt.Errorf("%w: malformed record of late writes", client.ErrBadRequest)
	}
	rm := k.cfg.Registry.Removal(g)
	if rm == nil {
		return errNoRecord(g)
	}
	return k.cfg.Registry.PutMerged(g, k.currentEventual(target), state, rm.Until.Sub(k.cfg.Now()))
}

func (k *Keeper) currentEventual(name string) system.Generation {
	number, _ := k.cfg.Current(name, client.ModeEventual)
	return system.Generation{Name: name, Mode: client.ModeEventual, Number: number}
}

// addSuccessors describes the keyspaces that now have the name of g.
func (k *Keeper) addSuccessors(to *original.Inventory, g system.Generation) {
	for _, mode := range [...]client.Mode{client.ModeEventual, client.ModeStrong} {
		number, exists := k.cfg.Current(g.Name, mode)
		switch current := (system.Generation{Name: g.Name, Mode: mode, Number: number}); {
		case !exists:
		case k.cfg.Registry.IsDeliberate(current), k.cfg.Registry.MayPredate(current, g):
			to.Deliberate = append(to.Deliberate, mode)
		default:
			to.Stubs = append(to.Stubs, mode)
		}
	}
}

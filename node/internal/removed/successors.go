package removed

import (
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

// MarkRestored executes client.OpRecordCopy for the restore of a removed keyspace under its own name.
func (k *Keeper) MarkRestored(c *client.Call) error {
	g, _, err := parseGeneration(c)
	if err != nil {
		return err
	}
	return k.cfg.History.MarkRestored(g)
}

// addSuccessors describes the keyspaces that now have the name.
func (k *Keeper) addSuccessors(to *original.Inventory, name string) {
	for _, mode := range [...]client.Mode{client.ModeEventual, client.ModeStrong} {
		switch number, exists := k.cfg.Current(name, mode); {
		case !exists:
		case k.cfg.Registry.IsDeliberate(system.Generation{Name: name, Mode: mode, Number: number}):
			to.Deliberate = append(to.Deliberate, mode)
		default:
			to.Stubs = append(to.Stubs, mode)
		}
	}
}

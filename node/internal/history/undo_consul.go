package history

import (
	"context"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
)

// A consulUndo is the part of an undo that concerns an eventual keyspace with a Consul prefix. It
// keeps the undo from reverting a move, and reverts the flags of the keys with their values. The
// zero value does nothing.
type consulUndo struct {
	scan   *consulScan // nil if the keyspace has never served a prefix
	spared bool        // the undo leaves a selected change of the current key alone
	// coversFlags means that the undo selects consulmount.FlagsKey itself.
	coversFlags bool
}

// openConsul sets u.consul.
func (u *undoer) openConsul(ctx context.Context) error {
	if u.space != nil {
		return nil
	}
	mount, err := u.keeper.cfg.Replicas.Mount(ctx, u.call.Keyspace)
	if !mount.Routes() {
		u.result.ReturnedTo = u.returnedTo()
	}
	if err != nil || mount.State == "" && len(u.source.Cells(consulmount.CopiesKey)) == 0 {
		return err
	}
	u.consul.coversFlags = strings.HasPrefix(consulmount.FlagsKey, u.call.Key) && !u.request.OneKey || u.call.Key == consulmount.FlagsKey
	if u.consul.scan, err = u.scanConsul(ctx, mount); err != nil {
		return err
	}
	if len(u.consul.scan.moves) > 0 && mount.Routes() {
		u.result.MovedFrom = mount.Strong + "/" + mount.Prefix
		u.result.MovedMs = min(u.consul.scan.moves[0].toMs, u.Now.UnixMilli())
	}
	return u.scanFlags(ctx)
}

// returnedTo returns undo.Result.ReturnedTo for a keyspace that serves no prefix. It reads the links,
// because a thaw deletes the mount.
func (u *undoer) returnedTo() string {
	for _, l := range u.keeper.cfg.Registry.Links(u.call.Keyspace) {
		served := l.Copy == u.call.Keyspace && l.Prefix != "" && l.Destroyed == nil
		if served && (l.State == consulmount.Returned || l.At.UnixMilli() >= u.sinceMs) {
			return l.Origin + "/" + l.Prefix
		}
	}
	return ""
}

// spares reports whether the undo leaves the selected change s alone, and remembers that for note.
// It does if a move may have made s. It also does if s has removed a value before the last move:
// Consul's clients did not have that value when the prefix came, but would see it now.
func (c *consulUndo) spares(s *undolog.Step) bool {
	if c.scan == nil || len(c.scan.moves) == 0 {
		return false
	}
	byMove := slices.ContainsFunc(c.scan.moves, func(p period) bool { return p.fromMs <= s.AtMs && s.AtMs <= p.toMs })
	stale := c.scan.mount.Routes() && s.AtMs <= c.scan.moves[0].toMs && slices.ContainsFunc(s.Removed, isConsulValue)
	c.spared = c.spared || byMove || stale
	return byMove || stale
}

// isConsulValue reports whether Consul's clients see a cell of a keyspace that serves a prefix.
func isConsulValue(c *crdt.Cell) bool { return c.Kind == crdt.KindRegister && !isInternal(c.Key) }

// isConsulKey reports whether w changes what Consul's clients see of a keyspace that serves a prefix.
func isConsulKey(w *repair.Write) bool {
	if isInternal(w.Key) {
		return w.Key == consulmount.FlagsKey
	}
	plain := func(v revert.Value) bool { return v.Kind == crdt.KindRegister }
	return plain(w.Have) || plain(w.Want) || w.Have.Kind == 0 && w.Want.Kind == 0
}

// isInternal reports whether a key has a name that no Consul key is stored under.
func isInternal(key string) bool {
	return key != consulmount.FolderKey && strings.HasPrefix(key, consulmount.Reserved)
}

// note lists the key if the undo spares one of its changes.
func (c *consulUndo) note(k *plannedKey) {
	if c.spared && k.Skipped == "" && !isInternal(k.Key) {
		k.Skipped = managed.Moved
	}
}

package system

import (
	"context"
	"encoding/json"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
)

// The settings of a removed eventual keyspace stay in the registry for as long as it can be restored. Changes
// that the removal has missed then merge with them as they would have without the removal.

// retainedSetting is not a setting of users. It marks the settings as retained, and holds the dots of those
// that the removal has seen. It sorts first, so [Registry.DeleteSettings] deletes it before the settings.
const retainedSetting = "-retained"

// RetainSettings exempts the settings of a keyspace from its coming removal. It does nothing while some
// member would delete them.
func (r *Registry) RetainSettings(ctx context.Context, id holdings.ID) error {
	if r.level() < protocol.RetainedSettings {
		return nil
	}
	var seen []crdt.Dot
	for e, err := range r.ks.List(ctx, settingKey(id, ""), nil) {
		if err != nil {
			return err
		}
		seen = append(seen, crdt.Dot{Inc: crdt.Inc(e.Version.Inc), Seq: e.Version.Seq})
	}
	return PutJSON(ctx, r.ks, settingKey(id, retainedSetting), seen, nil)
}

// ReleaseSettings deletes the settings of a keyspace that has just been removed, unless they are retained
// for a restore.
func (r *Registry) ReleaseSettings(id holdings.ID) error {
	ctx := context.Background()
	restorable := r.Removal(Generation{Name: id.Name, Mode: client.ModeEventual, Number: id.Gen}) != nil
	if restorable && r.hasRetainedSettings(ctx, id) {
		return r.DeleteMount(ctx, id)
	}
	return r.DeleteSettings(id)
}

// hasRetainedSettings reports whether the settings are retained, and have all reached this node.
func (r *Registry) hasRetainedSettings(ctx context.Context, id holdings.ID) bool {
	var seen []crdt.Dot
	e, err := r.ks.Get(ctx, settingKey(id, retainedSetting), nil)
	if err != nil || json.Unmarshal(e.Value, &seen) != nil {
		return false
	}
	clock := r.ks.Undo().Clock()
	for _, dot := range seen {
		if !clock.Contains(dot) {
			return false
		}
	}
	return true
}

// LateSettings returns the settings of a removed eventual keyspace, with the changes that its removal had not
// seen. If the removal has deleted the settings, a late reset has left no trace.
func (r *Registry) LateSettings(ctx context.Context, rm *client.RemovedKeyspace) (client.KeyspaceSettings, error) {
	id := holdings.ID{Name: rm.Name, Gen: rm.Generation}
	if r.hasRetainedSettings(ctx, id) {
		return r.Settings(ctx, id)
	}
	return r.settingsOver(ctx, id, rm.Settings)
}

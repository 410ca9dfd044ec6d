package system

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// Each setting has its own key, ID/SETTING, so concurrent changes of different settings
// are both kept. Resetting a setting deletes its key; a concurrent change of the same
// setting survives that delete.

// erasureSetting is not a setting of users. It gets a new random value whenever a keyspace's
// history is turned off.
const erasureSetting = "history_erasure"

// NeverErased is a result of [Registry.HistoryErasure].
const NeverErased = "0"

// settingKey returns the registry key of one setting of a keyspace.
func settingKey(id holdings.ID, setting string) string { return id.String() + "/" + setting }

// ParseSettingKey returns the keyspace that a registry key configures. It reports false if
// key is not the key of a setting.
func ParseSettingKey(key string) (id holdings.ID, ok bool) {
	text, _, ok := strings.Cut(key, "/")
	if !ok {
		return holdings.ID{}, false
	}
	id, err := ParseID(text)
	if err != nil {
		return holdings.ID{}, false
	}
	return id, true
}

// Settings returns the settings of a keyspace. It skips and counts settings that are
// malformed or come from a newer version.
func (r *Registry) Settings(ctx context.Context, id holdings.ID) (client.KeyspaceSettings, error) {
	return r.settingsOver(ctx, id, client.KeyspaceSettings{})
}

// settingsOver returns s with the settings that the registry has for a keyspace.
func (r *Registry) settingsOver(ctx context.Context, id holdings.ID, s client.KeyspaceSettings) (client.KeyspaceSettings, error) {
	prefix := settingKey(id, "")
	for e, err := range r.ks.List(ctx, prefix, nil) {
		if err != nil {
			return s, err
		}
		name := strings.TrimPrefix(e.Key, prefix)
		if name != retainedSetting && !decodeSetting(&s, name, string(e.Value)) {
			r.drops.Add("setting_not_understood")
		}
	}
	return s, nil
}

// IsCausal reports whether a keyspace is configured for causal order.
func (r *Registry) IsCausal(id holdings.ID) bool {
	e, err := r.ks.Get(context.Background(), settingKey(id, "order"), nil)
	return err == nil && client.Order(e.Value) == client.OrderCausal
}

// HistoryErasure returns a short text that changes whenever a keyspace's history is erased. It
// is [NeverErased] before the first erasure.
func (r *Registry) HistoryErasure(id holdings.ID) string {
	e, err := r.ks.Get(context.Background(), settingKey(id, erasureSetting), nil)
	if err != nil {
		return NeverErased
	}
	return strconv.FormatUint(xxhash.Sum64(e.Value), 16)
}

// ErasesHistory reports whether a change of settings turns the history off.
func ErasesHistory(c *client.SettingsChange) bool {
	return c.History != nil && client.KeyspaceSettings{History: *c.History}.HistoryRetention() == 0
}

// CheckSettings returns an error if the given change of settings is invalid for an
// eventual keyspace.
func CheckSettings(change *client.SettingsChange) error {
	if err := change.Check(); err != nil {
		return err
	}
	if change.MaxValue != nil && *change.MaxValue > keyspace.MaxValueBytes {
		return fmt.Errorf("%w: max_value is at most %d in an eventual keyspace, got %d", client.ErrBadRequest, keyspace.MaxValueBytes, *change.MaxValue)
	}
	if change.Schema != nil && *change.Schema != "" {
		if _, err := keyspace.ReadSchema(*change.Schema); err != nil {
			return err
		}
	}
	return nil
}

// ChangeSettings writes each setting that the given change specifies, one at a time.
// The caller must have validated the change with [CheckSettings].
func (r *Registry) ChangeSettings(ctx context.Context, id holdings.ID, change *client.SettingsChange) error {
	if change.Frozen != nil && !*change.Frozen {
		if err := r.prepareThaw(ctx, id); err != nil {
			return err
		}
	}
	texts := encodeSettings(change)
	for _, setting := range slices.Sorted(maps.Keys(texts)) {
		if err := r.changeSetting(ctx, id, setting, texts[setting]); err != nil {
			return fmt.Errorf("change setting %s of keyspace %s: %w", setting, id.Name, err)
		}
	}
	return nil
}

// changeSetting resets the setting if text is empty.
func (r *Registry) changeSetting(ctx context.Context, id holdings.ID, setting, text string) (err error) {
	key := settingKey(id, setting)
	if text == "" {
		_, err = r.ks.Delete(ctx, key, nil)
	} else {
		_, err = r.ks.Put(ctx, key, []byte(text), nil)
	}
	return err
}

// Configured returns the keyspaces that have settings, including removed ones.
func (r *Registry) Configured(ctx context.Context) (ids []holdings.ID) {
	for e, err := range r.ks.List(ctx, "", &client.ListOptions{KeysOnly: true}) {
		if id, ok := ParseSettingKey(e.Key); err == nil && ok {
			ids = append(ids, id)
		}
	}
	return slices.Compact(ids)
}

// DeleteSettings deletes all settings of a removed keyspace. It takes no context, because
// the cleanup should finish even if the caller that removed the keyspace stops waiting.
func (r *Registry) DeleteSettings(id holdings.ID) error {
	ctx := context.Background()
	if err := r.DeleteMount(ctx, id); err != nil {
		return fmt.Errorf("delete the settings of keyspace %s: %w", id.Name, err)
	}
	for e, err := range r.ks.List(ctx, settingKey(id, ""), &client.ListOptions{KeysOnly: true}) {
		if err == nil {
			_, err = r.ks.Delete(ctx, e.Key, nil)
		}
		if err != nil {
			return fmt.Errorf("delete the settings of keyspace %s: %w", id.Name, err)
		}
	}
	return nil
}

// encodeSettings returns the registry values of the settings that c specifies, by setting
// name. An empty value means that the setting is reset.
func encodeSettings(c *client.SettingsChange) map[string]string {
	texts := make(map[string]string)
	if c.Frozen != nil {
		texts["frozen"] = ""
		if *c.Frozen {
			texts["frozen"] = "true"
		}
	}
	for name, n := range map[string]*int64{
		"max_value": c.MaxValue, "max_keys": c.MaxKeys, "max_bytes": c.MaxBytes, "rate": c.Rate, "settle_after_ms": c.SettleAfterMs,
	} {
		if n == nil {
			continue
		}
		texts[name] = ""
		if *n != 0 {
			texts[name] = strconv.FormatInt(*n, 10)
		}
	}
	if c.Schema != nil {
		texts["schema"] = *c.Schema
	}
	if c.Order != nil {
		texts["order"] = string(*c.Order)
	}
	if c.History != nil {
		texts["history"] = *c.History
	}
	if ErasesHistory(c) {
		texts[erasureSetting] = rand.Text()
	}
	return texts
}

// decodeSetting parses the registry value of the named setting into s. It reports false
// if this version does not know the setting or cannot parse the value.
func decodeSetting(s *client.KeyspaceSettings, name, text string) bool {
	number := numberOf(s, name)
	switch {
	case name == "frozen":
		s.Frozen = true
	case name == "schema":
		s.Schema = text
	case name == "order" && client.Order(text) == client.OrderCausal:
		s.Order = client.OrderCausal
	case name == "history":
		s.History = text
	case name == erasureSetting:
	case number != nil:
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n <= 0 {
			return false
		}
		*number = n
	default:
		return false
	}
	return true
}

// numberOf returns the named numeric setting, or nil.
func numberOf(s *client.KeyspaceSettings, name string) *int64 {
	return map[string]*int64{
		"max_value": &s.MaxValue, "max_keys": &s.MaxKeys, "max_bytes": &s.MaxBytes, "rate": &s.Rate, "settle_after_ms": &s.SettleAfterMs,
	}[name]
}

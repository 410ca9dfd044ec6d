package describe

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A Policy says whose settings a keyspace has after [Description.Apply].
type Policy uint8

// The policies.
const (
	Keep    Policy = iota // its own
	IfUnset               // the described ones, unless it has any of its own
	Replace               // the described ones
)

// ApplyOptions configure [Description.Apply].
type ApplyOptions struct {
	Settings Policy
	// SettingsFirst applies the settings of an eventual keyspace before WriteKeys, which must then override them.
	SettingsFirst bool
	// Join makes the node replicate an absent eventual keyspace. Otherwise the first write creates it.
	Join bool
	// Pools yields the saved pools of a strong keyspace. It may be nil.
	Pools iter.Seq2[Pool, error]
	// KeepTokens restores the blocks with their allocation tokens. The caller must have raised the
	// keyspace's counters above those.
	KeepTokens bool
	// KeepBounds leaves the range of an existing pool as it is, and skips the saved blocks outside it.
	KeepBounds bool
	// WriteKeys writes the keys, also in a dry run. It may be nil.
	WriteKeys func() error
	// DryRun only counts the pools.
	DryRun bool
}

// Apply gives t the description d. It creates t if that is absent. The voters, the quota and the
// log of an existing keyspace stay as they are. Package consulroute applies d.Consul, because a
// prefix involves two keyspaces.
//
// The pools come before the keys, or else a client could be given a block that a key refers to.
// The settings normally come last, because a freeze or a limit might reject the keys.
func (d *Description) Apply(ctx context.Context, t *bulk.Target, o ApplyOptions) (counts PoolCounts, err error) {
	absent := t.Absent && t.Strong == nil
	creates := d.Mode == client.StrongMode || o.Join
	if absent && creates && !o.DryRun {
		spec, err := d.Spec(ctx, t.Conn, t.Name())
		if err == nil {
			err = t.Create(ctx, spec)
		}
		if err != nil {
			return counts, err
		}
	}
	if o.Settings == Replace {
		d.warnOfSettings(t)
	}
	if o.SettingsFirst && !o.DryRun && o.Settings != Keep && t.Strong == nil {
		_ = d.applySettings(ctx, t, o.Settings) // the last step tries again, and reports the error
	}
	if o.Pools != nil {
		if counts, err = mergePools(ctx, t, &o); err != nil {
			return counts, err
		}
	}
	if o.WriteKeys != nil {
		if err := o.WriteKeys(); err != nil {
			return counts, err
		}
	}
	if o.DryRun || o.Settings == Keep {
		return counts, nil
	}
	if err := d.applySettings(ctx, t, o.Settings); err != nil {
		return counts, fmt.Errorf("the keys were written, but not the keyspace's settings: %w", err)
	}
	return counts, nil
}

// Spec returns the specification that recreates the keyspace under a name. A strong keyspace gets
// the number of voters that it had, if the cluster has enough servers.
func (d *Description) Spec(ctx context.Context, c *bulk.Conn, name string) (client.KeyspaceSpec, error) {
	spec := client.KeyspaceSpec{Name: name, Mode: d.Mode, Quota: d.Quota, OwnLog: d.OwnLog}
	if d.Mode != client.StrongMode {
		return spec, nil
	}
	members, err := c.Members(ctx)
	servers := slices.DeleteFunc(members, func(m client.Member) bool {
		return m.Status != client.MemberAlive || !slices.Contains(m.Roles, "server")
	})
	if d.Voters <= len(servers) && d.Voters%2 == 1 { // a format 1 backup taken during a membership change may have an even count
		spec.Voters = d.Voters
	}
	return spec, err
}

func (d *Description) applySettings(ctx context.Context, t *bulk.Target, policy Policy) error {
	if t.Strong != nil {
		return d.applyHistory(ctx, t, policy)
	}
	if policy == IfUnset && t.HasSettings() {
		return nil
	}
	change := d.change(t)
	if change.Empty() {
		return nil
	}
	err := t.ChangeSettings(ctx, &change)
	if err == nil {
		settings := d.Settings
		settings.History = cmp.Or(settings.History, t.Settings.History)
		t.Settings = settings
	}
	return err
}

// change returns the change that gives an eventual keyspace the described settings.
func (d *Description) change(t *bulk.Target) client.SettingsChange {
	change := difference(t.Settings, d.Settings)
	if d.Settings.History == "" { // never turn on a history that an operator has turned off
		change.History = nil
	}
	return change
}

// warnOfSettings names the settings of an existing eventual keyspace that the described ones replace. Undo does not revert them.
func (d *Description) warnOfSettings(t *bulk.Target) {
	change := d.change(t)
	if t.Absent || t.Strong != nil || change.Empty() {
		return
	}
	saved, _ := json.Marshal(change) // cannot fail: the fields are numbers, strings and booleans
	t.Conn.Notef("warning: these saved settings replace those of %s: %.300s; to keep the current ones, restore under another name with --as", t.Name(), display.Printable(string(saved)))
	if change.History != nil && d.Settings.HistoryRetention() < t.Settings.HistoryRetention() {
		t.Conn.Notef("warning: that shortens the history of %s, and erases older values", t.Name())
	}
}

// applyHistory sets the history period of a strong keyspace. It only warns if that would erase past
// values, or if the client may write the keys but not the settings.
func (d *Description) applyHistory(ctx context.Context, t *bulk.Target, policy Policy) error {
	if d.History == "" {
		return nil
	}
	info, err := t.Keyspace.Info(ctx)
	have, want := info.Settings, client.KeyspaceSettings{History: d.History}
	if err != nil || have == want || policy == IfUnset && have.History != "" {
		return err
	}
	warn := func(reason string) {
		t.Conn.Notef("warning: %s keeps its history period, because %s; to set the saved one, run 'meshkv keyspace set %[1]s --history %[3]s'",
			t.Name(), reason, display.ShellQuote(d.History))
	}
	shortens := have.History != "" && want.HistoryRetention() < have.HistoryRetention()
	if !t.Absent && (shortens || want.HistoryRetention() == 0) {
		warn("the saved one would erase past values")
		return nil
	}
	err = t.ChangeSettings(ctx, &client.SettingsChange{History: &d.History})
	if errors.Is(err, client.ErrDenied) {
		warn("changing it requires admin permission")
		return nil
	}
	return err
}

// difference returns the change that turns have into want. It matches the fields of the two types
// by name, so it needs no edit for a new setting.
func difference(have, want client.KeyspaceSettings) (change client.SettingsChange) {
	from, to, out := reflect.ValueOf(have), reflect.ValueOf(&want).Elem(), reflect.ValueOf(&change).Elem()
	for i := range to.NumField() {
		if !to.Field(i).Equal(from.Field(i)) {
			out.FieldByName(to.Type().Field(i).Name).Set(to.Field(i).Addr())
		}
	}
	return change
}

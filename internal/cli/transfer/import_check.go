package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/keyspace"
)

// An import writes in batches and is not atomic. To avoid failing halfway, it checks
// before the first batch that the keyspace will accept every write.

// importRules are the limits that the target keyspace applies to each write.
type importRules struct {
	name     string
	strong   bool
	prune    bool                    // keys that are not in the input are deleted
	settings client.KeyspaceSettings // zero for a strong keyspace
	schema   *keyspace.Schema        // nil if values are not validated
	fences   bulk.Fences
	// mounted holds the rules of the eventual keyspaces that have taken keys of the input, by prefix.
	mounted map[string]*importRules
}

// checkImport returns an error if the keyspace would reject any part of the section f.
// The argument strong is true if the keyspace is strong, or will be created as strong.
func checkImport(ctx context.Context, c *bulk.Target, f *section, strong, prune bool) (err error) {
	if prune && f.header.Partial {
		return usererr.Usagef("the export is partial, so --prune would delete the keys that it skipped")
	}
	if prune && f.lines == 0 {
		return errors.New("the export contains no keys, so --prune would delete all keys; use 'meshkv del --prefix' for that")
	}
	rules := importRules{name: c.Name(), strong: strong, prune: prune, mounted: make(map[string]*importRules)}
	// A client with permissions only under the prefix cannot read the keyspace's limits.
	failed := func(err error) bool { return err != nil && (c.Prefix == "" || !errors.Is(err, client.ErrDenied)) }
	if c.Strong != nil {
		// The keyspace of an etcd or Consul endpoint is created on first use. Info is
		// such a use, and the calls below are not.
		if _, err := c.Keyspace.Info(ctx); failed(err) {
			return err
		}
	}
	if rules.fences, err = c.Fences(ctx, 0); err != nil {
		return err
	}
	if !strong && !c.Absent {
		if err := rules.readSettings(ctx, c.Conn); failed(err) {
			return err
		}
	}
	if rules.settings == (client.KeyspaceSettings{}) {
		err = f.eachChange(func(line int, p bulk.KeyChange) error { return rules.checkRouted(ctx, c, line, &p) })
	} else {
		err = rules.checkChangedKeys(ctx, c, f)
	}
	if err == nil && c.Strong != nil {
		err = cmp.Or(checkQuota(ctx, c, f), checkStrongFeatures(ctx, c, f))
	}
	if err != nil {
		return fmt.Errorf("import: nothing was changed: %w", err)
	}
	return nil
}

func (r *importRules) readSettings(ctx context.Context, c *bulk.Conn) (err error) {
	r.settings, err = c.Settings(ctx, r.name)
	if r.settings.Schema != "" {
		r.schema, _ = keyspace.ReadSchema(r.settings.Schema) // ignore a schema that cannot be parsed, as the nodes do
	}
	return err
}

// checkRouted validates one line with the rules of the keyspace that serves its key.
func (r *importRules) checkRouted(ctx context.Context, c *bulk.Target, line int, p *bulk.KeyChange) error {
	i := slices.IndexFunc(r.fences, func(f bulk.Fence) bool {
		return f.Phase == consulmount.InEventual && strings.HasPrefix(p.Key, f.Prefix)
	})
	if i < 0 || p.Verb != client.VerbPut {
		return r.check(line, p)
	}
	mount := r.fences[i].Mount(r.name)
	eventual := r.mounted[mount.Prefix]
	if eventual == nil {
		eventual = &importRules{name: mount.Keyspace}
		if err := eventual.readSettings(ctx, c.Conn); err != nil && !errors.Is(err, client.ErrDenied) {
			return err
		}
		r.mounted[mount.Prefix] = eventual
	}
	if eventual.settings.Frozen {
		return fmt.Errorf(`%w: keyspace %s serves the Consul prefix %q; run "meshkv keyspace thaw %[2]s" first`, client.ErrFrozen, mount.Keyspace, mount.Prefix)
	}
	p.Key = mount.Stored(p.Key)
	return eventual.check(line, p)
}

// check validates one line of the file.
func (r *importRules) check(line int, p *bulk.KeyChange) error {
	reject := func(cause error, format string, args ...any) error {
		return &usererr.Error{Text: linePrefix(line) + fmt.Sprintf("key %.60q: ", p.Key) + fmt.Sprintf(format, args...), Cause: cause}
	}
	size := display.Thousands(len(p.Value))
	switch {
	case r.fences.Protect(p.Key):
		return reject(client.ErrFrozen, "its Consul prefix is moving or has moved to an eventual keyspace; finish the move with 'meshkv keyspace set --consul-prefix', and import only plain values")
	case r.strong && p.Verb != client.VerbPut && p.Verb != client.VerbDelete:
		return reject(client.ErrNeedsEventual, "data types cannot be imported into the strong keyspace %s; use an eventual keyspace", r.name)
	case r.strong:
		txn := client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: p.Key, Value: p.Value}}}}
		if txn.Check() != nil { // the value must be at fault, because the key was validated when the file was opened
			return reject(client.ErrTooLarge, "the value has %s bytes, but strong keyspaces accept at most 1.5 MiB; shorten or remove it", size)
		}
	case len(p.Key) > client.MaxKey:
		return reject(client.ErrBadRequest, "the key has %s bytes, but eventual keyspaces accept at most %d bytes; shorten it, or use a strong keyspace", display.Thousands(len(p.Key)), client.MaxKey)
	case len(p.Value) > keyspace.MaxValueBytes:
		return reject(client.ErrTooLarge, "the value has %s bytes, but eventual keyspaces accept at most %s; shorten it, or use a strong keyspace", size, display.Thousands(keyspace.MaxValueBytes))
	case r.settings.MaxValue > 0 && int64(len(p.Value)) > r.settings.MaxValue:
		return reject(client.ErrTooLarge, `the value has %s bytes, but the keyspace accepts at most %s; shorten it, or run "meshkv keyspace set %s --max-value %d"`,
			size, display.Thousands(r.settings.MaxValue), r.name, len(p.Value))
	case r.schema != nil && p.Verb == client.VerbPut:
		if err := r.schema.Check(p.Value); err != nil {
			return reject(err, `%v; correct the value ("meshkv keyspace info %s -o json" prints the schema)`, err, r.name)
		}
	}
	return nil
}

// checkChangedKeys checks the keys that the import would write against the settings of
// an eventual keyspace. Keys that already match the file are not checked, because they
// may have been written before the settings took effect.
func (r *importRules) checkChangedKeys(ctx context.Context, c *bulk.Target, f *section) error {
	info, err := c.Keyspace.Info(ctx)
	if err != nil {
		return err
	}
	keyCount, byteCount := int64(info.Keys), info.Bytes
	var neededKeys, neededBytes int64 // peak key count and peak size that the import would grow the keyspace to
	var freedKeys, freedBytes int64   // by pruning, which comes first
	changed := make(map[string]bool)
	err = eachChangedKey(ctx, c, f, r.prune, func(have, want *bulk.KeyState) {
		changed[cmp.Or(want.Key, have.Key)] = true
		if len(want.Changes) == 0 {
			freedKeys, freedBytes = freedKeys+1, freedBytes+payloadBytes(have)
			return
		}
		if have.Key == "" {
			keyCount++
			neededKeys = keyCount
		}
		growth := payloadBytes(want) - payloadBytes(have)
		if byteCount += growth; growth > 0 {
			neededBytes = max(neededBytes, byteCount)
		}
	})
	neededKeys, neededBytes = neededKeys-freedKeys, neededBytes-freedBytes
	switch s := r.settings; {
	case err != nil:
		return err
	case s.Frozen && len(changed) > 0:
		return frozenError(ctx, c, f)
	case s.MaxKeys > 0 && neededKeys > s.MaxKeys:
		return fmt.Errorf(`%w: the keyspace would have %s, but allows %s; run "meshkv keyspace set %s --max-keys %d"`,
			client.ErrFull, display.Keys(int(neededKeys)), display.Thousands(s.MaxKeys), r.name, neededKeys)
	case s.MaxBytes > 0 && neededBytes > s.MaxBytes:
		return fmt.Errorf(`%w: the keyspace would have at least %s bytes, but allows %s; raise the limit with "meshkv keyspace set %s --max-bytes SIZE"`,
			client.ErrFull, display.Thousands(neededBytes), display.Thousands(s.MaxBytes), r.name)
	}
	return f.eachChange(func(line int, p bulk.KeyChange) error {
		if !changed[p.Key] {
			return nil
		}
		return r.check(line, &p)
	})
}

// frozenError says how to import f although the eventual keyspace c is frozen.
func frozenError(ctx context.Context, c *bulk.Target, f *section) error {
	thaw := fmt.Sprintf(`run "meshkv keyspace thaw %s" first`, c.Name())
	m, returned, _ := describe.Returned(ctx, c) // without the registry, the general advice remains
	if !returned {
		return fmt.Errorf("%w: %s", client.ErrFrozen, thaw)
	}
	advice := "to change the copy, " + thaw
	if len(f.beside) == 0 { // a file with several keyspaces may have Consul's keys in another one
		advice += fmt.Sprintf(`; to change Consul's keys, run "meshkv import %s FILE" instead`, display.ShellQuote(m.Strong+"/"+m.Prefix+c.Prefix))
	}
	return fmt.Errorf("%w: %s is a copy of the Consul prefix %q, which Consul's clients no longer read; %s", client.ErrFrozen, c.Name(), m.Prefix, advice)
}

// checkQuota rejects an import that would exceed the storage quota of a strong
// keyspace. It counts only the bytes of keys and values, so per-entry overhead may
// still push an accepted import over the quota.
func checkQuota(ctx context.Context, c *bulk.Target, f *section) error {
	info, err := c.Conn.StrongInfo(ctx, c.Name())
	if errors.Is(err, client.ErrDenied) {
		return nil // skip the check: a client may have permission to write but not to read the quota
	}
	if err != nil || info.Quota == 0 || info.Bytes+uint64(f.payloadBytes) <= info.Quota {
		return err
	}
	var added int64 // only additions count: overwritten values stay in the history and still use quota
	if err := eachChangedKey(ctx, c, f, false, func(_, want *bulk.KeyState) { added += payloadBytes(want) }); err != nil {
		return err
	}
	if added > 0 && info.Bytes+uint64(added) > info.Quota {
		return fmt.Errorf("%w: the import adds %s to the current %s, but the quota of %s is %s; import into a keyspace with a larger quota",
			client.ErrFull, display.Size(added), display.Size(int64(info.Bytes)), c.Name(), display.Size(int64(info.Quota)))
	}
	return nil
}

// eachChangedKey calls fn for each key that the import would write, with the key's
// current state (have) and its state in the file (want). If the key does not exist yet,
// have is the zero value. If prune is true, it also calls fn for each key to be deleted.
func eachChangedKey(ctx context.Context, c *bulk.Target, f *section, prune bool, fn func(have, want *bulk.KeyState)) error {
	return bulk.Compare(c.Keys(ctx, 0), c.Storable(f.keys()), func(have, want bulk.KeyState, now time.Time) error {
		if (prune && isPruned(&have, &want) || len(want.Changes) > 0) && have.Differs(&want, now) {
			fn(&have, &want)
		}
		return nil
	})
}

// payloadBytes returns the total size of the key name, paths and values in k's changes,
// without storage overhead.
func payloadBytes(k *bulk.KeyState) (n int64) {
	for _, p := range k.Changes {
		n += int64(len(p.Key) + len(p.Value))
		for _, field := range p.Path {
			n += int64(len(field))
		}
	}
	return n
}

// checkStrongFeatures returns an error if the section has flags, expiry times or long keys,
// and the cluster has nodes that are too old for them.
func checkStrongFeatures(ctx context.Context, c *bulk.Target, f *section) error {
	if !f.needsPrograms {
		return nil
	}
	return c.RunProgram(ctx, program.Step{Op: program.OpCount, Key: c.Prefix + "\x00"})
}

// Package notes composes the remarks that a command prints on stderr when it has succeeded, but has
// created, replaced or destroyed something that the user may not expect, or has matched nothing.
//
// A function returns "" if there is nothing to say. A note never changes the outcome of a command:
// if a query for it fails or is slow, the note is omitted or less specific.
package notes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/spelling"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// limit bounds the queries for one note, so that most of the command's time remains for its task.
func limit(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := time.Second
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4)
	}
	return context.WithTimeout(ctx, timeout)
}

// A Keyspace is what the target node knows about a keyspace name. If neither Exists nor Missing is
// true, the node could not tell.
type Keyspace struct {
	client.KeyspaceInfo // only Name is set unless Exists is true
	Exists, Missing     bool
	similar             string // another keyspace with almost the same name
}

// Exists reports whether the node knows a keyspace with the name and mode. Unlike [Lookup], it is
// false for a keyspace that has only been watched, and it does not count as the first use, at which
// an endpoint's keyspace is created.
func Exists(ctx context.Context, c remote.Node, name, mode string) bool {
	ctx, cancel := limit(ctx)
	defer cancel()
	// Settings waits for the initial sync, and finds an eventual keyspace even if the node has no replica.
	if _, err := c.Settings(ctx, name); err == nil {
		return mode == client.EventualMode
	}
	infos, _ := c.Keyspaces(ctx) // a failure omits the note
	return slices.ContainsFunc(infos, func(info client.KeyspaceInfo) bool { return info.Name == name && info.Mode == mode })
}

// Lookup describes the keyspace name, which other nodes may store.
func Lookup(ctx context.Context, c client.Cluster, name string) Keyspace {
	ctx, cancel := limit(ctx)
	defer cancel()
	k := Keyspace{KeyspaceInfo: client.KeyspaceInfo{Name: name}}
	infos, err := c.Keyspaces(ctx)
	if err != nil {
		return k
	}
	var names []string
	for _, info := range infos {
		if names = append(names, info.Name); info.Name == name {
			k.KeyspaceInfo, k.Exists = info, true
		}
	}
	if k.similar = spelling.Nearest(name, names); k.Exists {
		return k
	}
	ks, err := c.Keyspace(ctx, name)
	if err == nil {
		var info client.KeyspaceInfo
		if info, err = ks.Info(ctx); err == nil {
			k.KeyspaceInfo, k.Exists = info, true
		}
	}
	k.Missing = errors.Is(err, client.ErrNotFound)
	return k
}

func (k Keyspace) suggestion() string {
	if k.similar == "" {
		return "'meshkv keyspace ls' lists the keyspaces"
	}
	return fmt.Sprintf("did you mean %s?", k.similar)
}

// Absent is the note for a command that had no effect if k is missing.
func (k Keyspace) Absent() string {
	if !k.Missing {
		return ""
	}
	return fmt.Sprintf("keyspace %s does not exist; %s", k.Name, k.suggestion())
}

// Created is the note for a command that creates k as a side effect. k is the state before it.
func (k Keyspace) Created() string {
	if !k.Missing {
		return ""
	}
	return fmt.Sprintf("created keyspace %s, which did not exist ('meshkv keyspace rm %[1]s' removes it); %s", k.Name, k.suggestion())
}

// Removed is the note for the removal of k.
func (k Keyspace) Removed() string {
	if k.Keys == 0 { // a node without a replica may not know the number
		return ""
	}
	return fmt.Sprintf("keyspace %s had %s", k.Name, display.Keys(k.Keys))
}

// UnknownLocks is the warning before the removal of a strong keyspace that has no reachable leader.
func UnknownLocks(ctx context.Context, c remote.Node, name string) string {
	if Lookup(ctx, c, name).Mode != client.StrongMode {
		return ""
	}
	ctx, cancel := limit(ctx)
	defer cancel()
	info, err := reply.Document[client.StrongInfo](c.Call(ctx, &client.Call{Op: client.OpStrongInfo, Keyspace: name}))
	if err == nil && info.Leader != "" || errors.Is(err, client.ErrDenied) {
		return ""
	}
	return fmt.Sprintf("no leader of %s answers, so its locks may not be reserved, and a new keyspace with its name may grant them again; stop their holders first", name)
}

// Left is the note for deleting the target node's replica of k.
func (k Keyspace) Left(force bool) string {
	if !force || !k.Exists || k.Mode == "strong" { // a read-only replica has no writes of its own
		return k.Absent()
	}
	return fmt.Sprintf("keyspace %s had %s; because of --force, any writes that only this node had are lost", k.Name, display.Keys(k.Keys))
}

// Changed is the note for a change of settings. k is the state before it.
func (k Keyspace) Changed(change client.SettingsChange, after client.KeyspaceSettings) string {
	switch {
	case k.Missing:
		return k.Created()
	case change.History != nil && after.HistoryRetention() == 0:
		return fmt.Sprintf("the history of %s is being erased; no earlier or later change can be undone", k.Name)
	case !k.Exists:
	case change.History != nil && k.Mode == client.StrongMode: // the previous period may have been the servers' default, which k lacks
		return fmt.Sprintf("%s keeps its history for %s; older changes cannot be undone", k.Name, *change.History)
	case change.History != nil && after.HistoryRetention() < k.Settings.HistoryRetention():
		return fmt.Sprintf("the history of %s is shorter now; changes older than %s can no longer be undone", k.Name, *change.History)
	case change.Frozen != nil && !*change.Frozen && !k.Settings.Frozen:
		return fmt.Sprintf("keyspace %s was not frozen at this node", k.Name)
	}
	return ""
}

// NoKey is the note for a key that does not exist.
func NoKey(ctx context.Context, c client.Cluster, keyspace, key string) string {
	if note := Lookup(ctx, c, keyspace).Absent(); note != "" {
		return note
	}
	if strings.HasSuffix(key, "/") || strings.HasSuffix(key, "*") {
		return fmt.Sprintf("%s has no key %q; to delete the keys under a prefix, use --prefix, without a *", keyspace, key)
	}
	return fmt.Sprintf("%s has no key %q", keyspace, key)
}

// NoPrefix is the note for a prefix that no key has.
func NoPrefix(ctx context.Context, c client.Cluster, keyspace, prefix string) string {
	if note := Lookup(ctx, c, keyspace).Absent(); note != "" {
		return note
	}
	if prefix == "" {
		return fmt.Sprintf("keyspace %s has no keys", keyspace)
	}
	return fmt.Sprintf("no key in %s starts with %q%s", keyspace, prefix, PrefixHint(keyspace, prefix))
}

// PrefixHint explains why prefix may have matched nothing, as a suffix for a note.
func PrefixHint(keyspace, prefix string) string {
	if rest, ok := strings.CutPrefix(prefix, keyspace+"/"); ok {
		return fmt.Sprintf("; the prefix repeats the keyspace's name, so you may mean %q", rest)
	}
	if strings.Contains(prefix, "*") {
		return "; a prefix is matched literally, and * is not a wildcard"
	}
	return ""
}

// Written is the note for a write that may have created an eventual keyspace with a mistyped name.
// Only a node's first write to a keyspace can have done so, so other writes cost no query.
func Written(ctx context.Context, c client.Cluster, keyspace string, v client.Version) string {
	if v.Inc == 0 || v.Seq != 1 {
		return ""
	}
	if k := Lookup(ctx, c, keyspace); k.Keys == 1 && k.similar != "" {
		return fmt.Sprintf("this is the only key in keyspace %s; %s", keyspace, k.suggestion())
	}
	return ""
}

// FileName is the note for a stored value of the form @FILE, which other tools replace with the
// file's contents. command is the command line up to the value.
func FileName(value string, command ...string) string {
	file, ok := strings.CutPrefix(value, "@")
	if !ok {
		return ""
	}
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	words := slices.Clone(command)
	for i := range words {
		words[i] = display.ShellQuote(words[i])
	}
	return fmt.Sprintf("stored the text %q; to store the file's contents, run: meshkv %s - < %s", value, strings.Join(words, " "), display.ShellQuote(file))
}

// Overwrites is the note for replacing the file at path. Call it before the file is written.
func Overwrites(path string) string {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return ""
	}
	return fmt.Sprintf("replaced the file %s (%s, last written %s)", path, display.Size(info.Size()), display.Timestamp(info.ModTime()))
}

// Changes is the note for changes to data types. Call it before they are applied.
func Changes(ctx context.Context, ks client.Keyspace, changes []client.Change) string {
	ctx, cancel := limit(ctx)
	defer cancel()
	var all []string
	for _, c := range changes {
		switch c.Verb {
		case client.FlagVerb(false, false), client.FlagVerb(true, false), client.VerbCounterReset:
			if _, err := ks.View(ctx, c.Key, nil); errors.Is(err, client.ErrNotFound) {
				all = append(all, fmt.Sprintf("the key %q did not exist", c.Key))
			}
		case client.VerbLogCap:
			if v, err := ks.View(ctx, c.Key, nil); errors.Is(err, client.ErrNotFound) {
				all = append(all, fmt.Sprintf("the key %q did not exist", c.Key))
			} else if dropped := v.Len - int(c.N); err == nil && dropped > 0 {
				all = append(all, fmt.Sprintf("dropped the oldest %d of the %d entries of %q; this cannot be undone", dropped, v.Len, c.Key))
			}
		}
	}
	return strings.Join(all, "; ")
}

// Pool returns the range of a pool, such as "1 to 9", or "" if it is unknown or there is no such pool.
func Pool(ctx context.Context, s client.Strong, keyspace, name string) string {
	ctx, cancel := limit(ctx)
	defer cancel()
	c, ok := s.(client.StrongCaller)
	// The only call that returns a range describes the pool after a given name.
	for after := name[:max(len(name)-1, 0)]; ok && after < name; {
		r, err := c.StrongCall(ctx, keyspace, &client.StrongCall{Kind: client.CallNextPool, Name: after})
		if err != nil || len(r.Keys) == 0 {
			break
		}
		if after = r.Keys[0]; after == name {
			return fmt.Sprintf("%d to %d", r.First, r.First+r.Size)
		}
	}
	return ""
}

// Held is the note for holding a key that exists. Call it before the key is written.
func Held(ctx context.Context, c client.Caller, keyspace, key string) string {
	ctx, cancel := limit(ctx)
	defer cancel()
	if e, err := client.NewKeyspace(c, keyspace).Get(ctx, key, nil); err != nil || e.Ephemeral {
		return ""
	}
	return fmt.Sprintf("replaced the value of %s/%s, which does not return when the hold ends; 'meshkv history %[1]s/%[2]s' shows it", keyspace, key)
}

// UnsavedMaintenance returns a note if a restart of the node would undo a change of maintenance.
func UnsavedMaintenance(ctx context.Context, c client.Cluster) string {
	ctx, cancel := limit(ctx)
	defer cancel()
	st, err := c.Status(ctx)
	if err != nil {
		return ""
	}
	for _, p := range st.Problems() {
		if p.Code == problem.MaintenanceUnsaved {
			return p.Cause + "; " + p.Fix
		}
	}
	return ""
}

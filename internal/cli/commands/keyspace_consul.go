package commands

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// moveConsulPrefix makes the eventual keyspace name serve a prefix of the Consul keys in the
// keyspace strong. The prefix "none" moves the keys back.
func (a *app) moveConsulPrefix(ctx context.Context, name, strong, prefix string) error {
	for _, keyspace := range []string{name, strong} {
		if err := keypath.CheckKeyspace(keyspace); err != nil {
			return err
		}
	}
	call := &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: name, Key: strong}
	if prefix != noLimit {
		if err := consulmount.CheckPrefix(prefix); err != nil {
			return usererr.Usagef("--consul-prefix %q: %w", display.Printable(prefix), err)
		}
		call.Key += "/" + prefix
	}
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		_, err := c.Call(ctx, call)
		switch {
		case err != nil && ctx.Err() != nil:
			return fmt.Errorf("keyspace %s: the move did not finish, and the keys may be read-only until you repeat the command; it needs a quorum, and many keys may need a longer --timeout: %w", name, err)
		case err != nil:
			return fmt.Errorf("keyspace %s: %w", name, err)
		}
		settings, err := c.Settings(ctx, name)
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", name, err)
		}
		if prefix == noLimit {
			prefix = ""
			fmt.Fprintf(a.stderr, "Consul's clients use the strong keyspace %s. If keys have moved back, %s keeps a frozen copy of them.\n", strong, name)
			if settings.Frozen {
				if err := a.warnOfFrozenFiles(ctx, client.NewKeyspace(c, name)); err != nil {
					return fmt.Errorf("keyspace %s: %w", name, err)
				}
			}
		}
		return a.printSettings(name, settings, prefix)
	})
}

// warnOfFrozenFiles prints a warning if the frozen keyspace ks holds data of "meshkv files".
func (a *app) warnOfFrozenFiles(ctx context.Context, ks client.Keyspace) error {
	for e, err := range ks.List(ctx, consulmount.Reserved, &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			return err
		}
		if consulmount.IsForeign(e.Key) {
			fmt.Fprintf(a.stderr, `warning: %s also holds pushes of "meshkv files", and now rejects new pushes and the hosts' reports; run "meshkv keyspace thaw %[1]s" to accept them`+"\n", ks.Name())
			break
		}
	}
	return nil
}

// addConsulPrefixRow adds the prefix of Consul's keys that a keyspace serves, if any.
func addConsulPrefixRow(t *display.Table, prefix string) {
	if prefix != "" {
		t.Row("consul prefix", display.Printable(prefix))
	}
}

package commands

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// deletePrefix implements "del --prefix". Deleting all keys of a keyspace requires
// confirmation or --yes. This guards against accidents, because KS/$PREFIX selects all
// keys if the shell variable is unset.
//
// Unless the user has set --timeout, that limits each request instead of the whole
// command, so that a large deletion does not stop halfway.
func (a *app) deletePrefix(ctx context.Context, address string, dryRun, yes, timeoutSet bool) error {
	keyspace, prefix, err := keypath.ParsePrefix(address)
	if err != nil {
		return err
	}
	ask := prefix == "" && !yes && !dryRun
	if ask && !a.interactive {
		return usererr.Usagef("the prefix is empty, which deletes every key in %s; pass --yes if that is intended", keyspace)
	}
	if ask {
		fmt.Fprintf(a.stderr, "The prefix is empty, which deletes every key in %s.\nType the keyspace's name to confirm: ", keyspace)
		if err := confirm(ctx, a.stdin, keyspace); err != nil {
			return err
		}
	}
	if timeoutSet {
		var cancel context.CancelFunc
		ctx, cancel = a.deadline(ctx)
		defer cancel()
	}
	what := display.Printable(address)
	dialing, cancel := a.deadline(ctx)
	defer cancel()
	c, err := a.dialer().Connect(dialing)
	if err != nil {
		return fmt.Errorf("del --prefix %s: %w", what, err)
	}
	defer c.Close()
	began := time.Now()
	count, err := deleteKeys(ctx, c, keyspace, prefix, dryRun)
	switch {
	case err != nil && count > 0:
		return fmt.Errorf("del --prefix %s: stopped after deleting %s, and can be repeated to delete the rest: %w", what, display.Keys(count), err)
	case errors.Is(err, client.ErrJoining), err != nil && !errors.Is(err, client.ErrNotFound): // a missing keyspace is not an error, unless it may exist
		return fmt.Errorf("del --prefix %s: %w", what, err)
	case count == 0:
		a.note(notes.NoPrefix(ctx, c, keyspace, prefix))
	case !dryRun && a.output == formatTable:
		promise := "'meshkv undo' can restore the keys within the keyspace's history period, except for logs, bounded counters, locks and ephemeral keys; " +
			"'meshkv history " + display.ShellQuote(address) + " --since 10m' prints the command"
		a.note(notes.Undoable(ctx, c, keyspace, prefix, began, promise))
	}
	verb := "deleted "
	if dryRun {
		verb = "would delete "
	}
	return a.printDone(struct {
		Deleted bool `json:"deleted"`
		Keys    int  `json:"keys"`
		DryRun  bool `json:"dry_run,omitempty"`
	}{count > 0 && !dryRun, count, dryRun}, display.Int(count), verb+display.Keys(count))
}

// deleteKeys deletes the keys under prefix, or only counts them.
func deleteKeys(ctx context.Context, c remote.Node, keyspace, prefix string, dryRun bool) (count int, err error) {
	ks, err := c.Strong(ctx, keyspace) // also works for an eventual keyspace
	if err != nil {
		return 0, fmt.Errorf("open keyspace %s: %w", keyspace, err)
	}
	if !dryRun {
		return client.DeletePrefix(ctx, ks, prefix)
	}
	for _, err := range ks.List(ctx, prefix, &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

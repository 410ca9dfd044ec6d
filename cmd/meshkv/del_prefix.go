package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

// deletePrefix implements "del --prefix". Deleting all keys of a keyspace requires
// confirmation or --yes. This guards against accidents, because KS/$PREFIX selects all
// keys if the shell variable is unset.
func (a *app) deletePrefix(ctx context.Context, address string, dryRun, yes bool) error {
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
	count := 0
	err = a.withStrong(ctx, keyspace, func(ctx context.Context, ks client.Strong) (err error) { // despite its name, withStrong also works for eventual keyspaces
		if dryRun {
			for _, err := range ks.List(ctx, prefix, &client.ListOptions{KeysOnly: true}) {
				if err != nil {
					return err
				}
				count++
			}
			return nil
		}
		count, err = client.DeletePrefix(ctx, ks, prefix)
		return err
	})
	what := display.Printable(address)
	switch {
	case err != nil && count > 0:
		return fmt.Errorf("del --prefix %s: stopped after deleting %s, and can be repeated to delete the rest: %w", what, display.Keys(count), err)
	case err != nil && !errors.Is(err, client.ErrNotFound): // a missing keyspace is not an error: there is nothing to delete
		return fmt.Errorf("del --prefix %s: %w", what, err)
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

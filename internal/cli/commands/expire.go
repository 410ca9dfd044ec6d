package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) expireCommand() *cobra.Command {
	var concern writeConcern
	return a.clientFlags(a.consistencyTokenFlags(concern.flags(&cobra.Command{
		Use:   "expire KS/KEY TTL",
		Short: "Change when a key expires, without writing its value",
		Long: "Make a key of any type expire after TTL, such as 30s or 24h. The TTL 'never' removes the key's expiry.\n" +
			"The command cannot undo a concurrent put or delete at another node. Exit code 3 if the key does not exist.",
		Example: "  meshkv expire sessions/alice 30m\n  meshkv expire sessions/alice never",
		Args:    exactArgs("KS/KEY", "TTL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, key, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			change, done := client.Change{Verb: client.VerbPersist, Key: key}, "expiry removed"
			if args[1] != "never" {
				change.Verb, done = client.VerbExpire, "expiry set"
				if change.TTL, err = time.ParseDuration(args[1]); err != nil || change.TTL <= 0 {
					return usererr.Usagef("TTL %q: use a positive duration with a unit, such as 30s or 24h, or 'never'", display.Printable(args[1]))
				}
			}
			acks, err := parseAcks(concern.acks)
			if err != nil {
				return err
			}
			return a.withKeyspace(cmd.Context(), keyspace, func(ctx context.Context, ks client.Keyspace) error {
				v, err := ks.Update(ctx, []client.Change{change}, &client.UpdateOptions{Durable: concern.durable, Acks: acks, After: client.Token(a.after), Token: a.wantedToken()})
				if err == nil && v.IsZero() {
					err = client.ErrNotFound
				}
				if err != nil {
					return fmt.Errorf("expire %s: %w", display.Printable(args[0]), err)
				}
				return a.printVersion(done, v)
			})
		},
	})))
}

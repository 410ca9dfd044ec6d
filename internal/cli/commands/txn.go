package commands

import (
	"bufio"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/body"
	"github.com/meshkv/meshkv/internal/format/display"
)

// maxTxnInput limits the size of a transaction read from stdin. It is more than any
// node accepts.
const maxTxnInput = 4 << 20

func (a *app) txnCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "txn KS < ops.json",
		Short: "Execute a transaction in a strong keyspace",
		Long: "Read a transaction from stdin, in the format of POST /v1/txn, and execute it atomically in a strong keyspace: 'then' if all comparisons\n" +
			"hold, and 'else' otherwise. Exit code 4 if they did not hold, even if 'else' was executed.\n\n" +
			"To compare with the version that 'meshkv put' or 'meshkv get' printed, use the target 'mod'. The target 'version' counts\n" +
			"the puts since the key was created, and is 0 if the key does not exist.",
		Example: "  echo '{\"compare\":[{\"key\":\"a\",\"target\":\"version\",\"op\":\"=\",\"value\":0}],\n" +
			"         \"then\":[{\"put\":{\"key\":\"a\",\"value\":\"1\"}},{\"get\":{\"key\":\"b\"}}]}' | meshkv txn locks",
		Args: exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			if isTerminal(a.stdin) {
				return usererr.Usagef("the transaction is read from stdin, so redirect it from a file: meshkv txn %s < ops.json", args[0])
			}
			text, err := textfile.Read(a.stdin, maxTxnInput)
			switch {
			case err != nil:
				return fmt.Errorf("read the transaction from stdin: %w", err)
			case len(text) > maxTxnInput:
				return fmt.Errorf("transaction on stdin exceeds %d bytes: %w", maxTxnInput, client.ErrTooLarge)
			}
			txn, err := body.ParseTxn(text)
			if err != nil {
				return fmt.Errorf("txn: %w", err)
			}
			return a.withStrong(cmd.Context(), args[0], func(ctx context.Context, s client.Strong) error {
				r, err := s.Txn(ctx, txn)
				if err != nil {
					return fmt.Errorf("txn: %w", err)
				}
				return a.printTxn(txn, r)
			})
		},
	}
	return a.clientFlags(cmd)
}

func (a *app) printTxn(txn *client.Txn, r client.TxnResult) error {
	err := a.buffered(func(w *bufio.Writer) error {
		switch a.output {
		case formatJSON:
			return display.WriteJSON(w, r)
		case formatRaw:
			return eachEntry(r, func(e client.StrongEntry) error {
				_, err := fmt.Fprintf(w, "%s\t%s\n", display.Printable(e.Key), display.Printable(string(e.Value)))
				return err
			})
		}
		fmt.Fprintf(w, "%s, revision %d\n", txnOutcome(txn, r.Succeeded), r.Revision)
		var t *display.Table
		err := eachEntry(r, func(e client.StrongEntry) error {
			if t == nil {
				t = display.NewTable(w, "KEY", "VALUE", "VERSION", "MODIFIED")
			}
			t.Row(e.Key, display.Shorten(e.Value), client.Version{Seq: e.Mod}.String(), display.Timestamp(modified(e)))
			return nil
		})
		if err != nil || t == nil {
			return err
		}
		return t.Flush()
	})
	if err == nil && !r.Succeeded {
		err = &usererr.Error{Text: "txn: " + txnOutcome(txn, false), Cause: client.ErrConflict}
	}
	return err
}

func txnOutcome(txn *client.Txn, succeeded bool) string {
	switch {
	case succeeded:
		return "done"
	case len(txn.Else) > 0:
		return "the conditions did not hold: else was executed"
	}
	return "the conditions did not hold: nothing was done"
}

// eachEntry calls visit for each entry that the transaction read, in order, including
// those of nested transactions.
func eachEntry(r client.TxnResult, visit func(client.StrongEntry) error) error {
	for _, op := range r.Results {
		for _, e := range op.Entries {
			if err := visit(e); err != nil {
				return err
			}
		}
		if op.Txn != nil {
			if err := eachEntry(*op.Txn, visit); err != nil {
				return err
			}
		}
	}
	return nil
}

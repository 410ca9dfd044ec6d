package commands

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) locksCommand() *cobra.Command {
	list := &cobra.Command{
		Use:   "ls [KS[/PREFIX]]",
		Short: "List locks and elections with their holders and waiters",
		Long: "List the locks, semaphores and elections that are held or waited for: in one strong keyspace, or in all\n" +
			"that the target node has. Each holder and each of the first 100 waiters gets a row.\n\n" +
			"HOST and PROCESS are reported by the holder. CLIENT is its authenticated name in a secured cluster. AGE is\n" +
			"the time since the lock was granted. A dash means unknown, for example with older nodes or clients.",
		Example: "  meshkv locks ls\n  meshkv locks ls jobs/backup -o json",
		Args:    optionalArg("KS[/PREFIX]"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var keyspace, prefix string
			if len(args) > 0 {
				if keyspace, prefix, err = keypath.ParsePrefix(args[0]); err != nil {
					return err
				}
			}
			return a.listLocks(cmd.Context(), keyspace, prefix)
		},
	}
	var (
		token uint64
		yes   bool
	)
	release := &cobra.Command{
		Use:   "release KS/NAME",
		Short: "Release a stuck lock by revoking its holder's session",
		Long: "Release a lock whose holder hangs but keeps its lease session alive. (The lock of a holder that has died expires\n" +
			"by itself.) This revokes the holder's session, which also releases its other locks, keys and pool allocations.\n\n" +
			"The next waiter gets the lock at once, but the old holder notices only at its next keep-alive, up to a third\n" +
			"of its TTL later. Until then both may run, so stop the holder first unless the resource checks fencing tokens.\n\n" +
			"It also ends the reservation of a lock, key or pool that was held when an earlier keyspace with this name was removed.\n\n" +
			"On a terminal, the command shows the holder and asks for confirmation. Scripts pass --token or --yes.",
		Example: "  meshkv locks release jobs/backup\n  meshkv locks release jobs/backup --token 17",
		Args:    exactArgs("KS/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, name, err := keypath.Parse(args[0])
			switch {
			case err != nil:
				return err
			case cmd.Flags().Changed("token") && token == 0:
				return usererr.Usagef("--token 0 is not a fencing token; 'meshkv locks ls' shows the token of the lock's holder")
			case !yes && token == 0 && !a.interactive:
				return usererr.Usagef("cannot ask for confirmation without a terminal; pass the holder's --token, or --yes")
			}
			return a.releaseLock(cmd.Context(), keyspace, name, client.FencingToken(token), !yes && a.interactive)
		},
	}
	release.Flags().Uint64Var(&token, "token", 0, "release the lock only if its holder has this fencing token; required if the lock has several holders")
	release.Flags().BoolVar(&yes, "yes", false, yesUsage)
	disableEnv(release, "token", "yes")
	return parentCommand("locks", "List held locks and elections, and release stuck ones", a.clientFlags(list), a.clientFlags(release))
}

// A strongCall sends one low-level call to a strong keyspace.
type strongCall func(c *client.StrongCall) (client.StrongReply, error)

// forStrongKeyspaces calls fn for the named strong keyspace, or for each strong keyspace
// of the target node if name is empty. --timeout limits each call, not the whole listing.
func (a *app) forStrongKeyspaces(ctx context.Context, name string, fn func(keyspace string, call strongCall) error) error {
	opening, cancel := a.deadline(ctx)
	defer cancel()
	node, err := a.dialer().Connect(opening)
	if err != nil {
		return err
	}
	defer node.Close()
	caller, ok := node.(client.StrongCaller)
	if !ok {
		return errors.New("internal error: the connection to the node does not support strong keyspaces; please report this as a bug")
	}
	names := []string{name}
	if name == "" {
		if names, err = strongKeyspaces(opening, node); err != nil {
			return err
		}
		if len(names) == 0 {
			fmt.Fprintln(a.stderr, "meshkv: the target node has no strong keyspaces; 'meshkv keyspace create KEYSPACE --mode strong' creates one")
		}
	}
	for _, keyspace := range names {
		err := fn(keyspace, func(c *client.StrongCall) (client.StrongReply, error) {
			ctx, cancel := a.deadline(ctx)
			defer cancel()
			return caller.StrongCall(ctx, keyspace, c)
		})
		if err != nil && name == "" {
			return fmt.Errorf("keyspace %s: %w", keyspace, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func strongKeyspaces(ctx context.Context, node remote.Node) (names []string, err error) {
	infos, err := node.Keyspaces(ctx)
	if err != nil {
		return nil, fmt.Errorf("list keyspaces: %w", err)
	}
	for _, info := range infos {
		if info.Mode == modeStrong {
			names = append(names, info.Name)
		}
	}
	return names, nil
}

// activeLocks yields the locks under prefix that have a holder or a waiter, by name.
func activeLocks(call strongCall, prefix string) iter.Seq2[client.LockInfo, error] {
	return func(yield func(client.LockInfo, error) bool) {
		describe := func(name string) bool {
			reply, err := call(&client.StrongCall{Kind: client.CallLockInfo, Name: name})
			if err == nil && len(reply.Holders)+len(reply.Waiting) == 0 {
				return true
			}
			return yield(client.LockInfo{Name: name, Holders: reply.Holders, Waiting: reply.Waiting}, err) && err == nil
		}
		// CallLocks lists only names that sort strictly after the cursor, and no reserved ones.
		if prefix != "" && !describe(prefix) {
			return
		}
		for after := prefix; ; {
			page, err := call(&client.StrongCall{Kind: client.CallLocks, Name: after})
			if err != nil {
				yield(client.LockInfo{}, err)
				return
			}
			if len(page.Keys) == 0 {
				return
			}
			for _, after = range page.Keys {
				if !strings.HasPrefix(after, prefix) || !describe(after) {
					return
				}
			}
		}
	}
}

func (a *app) listLocks(ctx context.Context, keyspace, prefix string) error {
	var table *display.Table
	if a.output == formatTable {
		table = display.NewTable(a.stdout, "LOCK", "STATE", "MODE", "TOKEN", "SESSION", "HOST", "PROCESS", "CLIENT", "AGE", "VALUE")
	}
	listed := 0
	err := a.forStrongKeyspaces(ctx, keyspace, func(keyspace string, call strongCall) error {
		for l, err := range activeLocks(call, prefix) {
			if listed++; err == nil {
				err = a.printLock(table, keyspace, l)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("locks ls: %w", err)
	}
	if table == nil {
		return nil
	}
	if listed == 0 && prefix != "" {
		a.note(fmt.Sprintf("no lock that is held or waited for starts with %q%s", prefix, notes.PrefixHint(keyspace, prefix)))
	}
	return table.Flush()
}

// printLock prints l as JSON or raw output, or else adds its rows to table.
func (a *app) printLock(table *display.Table, keyspace string, l client.LockInfo) error {
	path := keyspace + "/" + l.Name
	if table == nil {
		name, nameB64 := jsonKey(l.Name)
		return a.printDone(struct {
			Keyspace string              `json:"keyspace"`
			Name     string              `json:"name,omitempty"`
			NameB64  []byte              `json:"name_b64,omitempty"`
			Holders  []client.LockHolder `json:"holders"`
			Waiting  []client.LockHolder `json:"waiting"`
		}{keyspace, name, nameB64, append([]client.LockHolder{}, l.Holders...), append([]client.LockHolder{}, l.Waiting...)}, display.Printable(path), "")
	}
	for _, h := range slices.Concat(l.Holders, l.Waiting) {
		state, token := "held", fmt.Sprint(h.Token)
		if isReservation(h) {
			table.Row(path, "reserved", "", "", "", "", "", "", "", display.Printable(string(h.Value)))
			continue
		}
		if h.Token == 0 {
			state, token = "waiting", ""
		} else if h.Delayed {
			state = "delayed"
		}
		mode := h.Mode.String()
		if h.Mode == client.Place {
			mode = "semaphore"
		}
		table.Row(path, state, mode, token, h.Session.String(), h.Host, h.Process, h.Client, ageOf(h.Since), display.Shorten(h.Value))
	}
	return nil
}

// ageOf formats the time since t in whole seconds. It returns "" for the zero time.
func ageOf(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return max(time.Since(t), 0).Truncate(time.Second).String() // t comes from another machine's clock, so it may be in the future
}

// releaseLock revokes the session of the holder with the given fencing token, or of the
// only holder if token is 0. If the argument ask is true, the user must confirm first.
func (a *app) releaseLock(ctx context.Context, keyspace, name string, token client.FencingToken, ask bool) error {
	path := keyspace + "/" + display.Printable(name)
	var holder client.LockHolder
	err := a.forStrongKeyspaces(ctx, keyspace, func(_ string, call strongCall) (err error) {
		if holder, err = holderOf(call, name, token); err != nil {
			return err
		}
		release := &client.StrongCall{Kind: client.CallRevoke, Session: holder.Session}
		state := "held by " + describeHolder(holder) + ".\nRevoking the session also releases its other locks, keys and allocations"
		if isReservation(holder) {
			release, state = &client.StrongCall{Kind: client.CallRelease, Name: name}, display.Printable(string(holder.Value))
		}
		if ask {
			fmt.Fprintf(a.stderr, "Lock %s is %s.\nType the lock's name, %s, to confirm: ", path, state, path)
			if err := confirm(ctx, a.stdin, strings.TrimSpace(path)); err != nil {
				return err
			}
			if _, err := holderOf(call, name, holder.Token); err != nil { // the holder may have released the lock while the user was typing
				return err
			}
		}
		_, err = call(release)
		return err
	})
	if err != nil {
		return fmt.Errorf("release %s: %w", path, err)
	}
	return a.printDone(map[string]any{"keyspace": keyspace, "name": name, "token": holder.Token, "session": holder.Session.String(), "released": true},
		fmt.Sprint(holder.Token), fmt.Sprintf("%s: released; revoked %s", path, describeHolder(holder)))
}

// holderOf returns the live holder of a lock that has the given token, or its only holder
// if token is 0.
func holderOf(call strongCall, name string, token client.FencingToken) (none client.LockHolder, err error) {
	reply, err := call(&client.StrongCall{Kind: client.CallLockInfo, Name: name})
	if err != nil {
		return none, err
	}
	i := slices.IndexFunc(reply.Holders, func(h client.LockHolder) bool { return token == 0 || h.Token == token })
	switch {
	case len(reply.Holders) == 0:
		return none, &usererr.Error{Cause: client.ErrNotFound, Text: "the lock is not held"}
	case i < 0:
		return none, &usererr.Error{Cause: client.ErrNotHeld, Text: fmt.Sprintf("the lock is not held with fencing token %d; 'meshkv locks ls' shows its current holders", token)}
	case token == 0 && len(reply.Holders) > 1:
		return none, usererr.Usagef("the lock has %d holders; choose one with --token ('meshkv locks ls' lists them)", len(reply.Holders))
	case reply.Holders[i].Delayed && !isReservation(reply.Holders[i]):
		return none, &usererr.Error{Cause: client.ErrConflict, Text: "the holder's session has already expired; the lock is released when its lock delay ends"}
	}
	return reply.Holders[i], nil
}

// isReservation reports whether h stands for a client that held the lock when its keyspace was removed.
func isReservation(h client.LockHolder) bool { return h.Delayed && h.Token == 0 }

// describeHolder returns text such as "session 9 (token 4, host web-1, age 2m0s)".
func describeHolder(h client.LockHolder) string {
	if isReservation(h) {
		return "the reservation for its holder in the removed keyspace"
	}
	details := []string{fmt.Sprint("token ", h.Token)}
	for _, d := range [][2]string{{"host", h.Host}, {"process", h.Process}, {"client", h.Client}, {"age", ageOf(h.Since)}} {
		if d[1] != "" {
			details = append(details, d[0]+" "+display.Printable(d[1]))
		}
	}
	return fmt.Sprintf("session %s (%s)", h.Session, strings.Join(details, ", "))
}

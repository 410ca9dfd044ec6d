package commands

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) sessionsCommand() *cobra.Command {
	list := &cobra.Command{
		Use:   "ls [KS]",
		Short: "List lease sessions with their holders, locks and keys",
		Long: "List the lease sessions of one strong keyspace, or of all that the target node has. A session keeps locks and\n" +
			"keys alive. etcd leases are sessions too.\n\n" +
			"HOST and PROCESS are reported by the holder. CLIENT is its authenticated name in a secured cluster. LEFT is\n" +
			"the time until the session expires without a keep-alive. A dash means unknown. The details of other clients'\n" +
			"sessions require write permission on the whole keyspace.",
		Example: "  meshkv sessions ls\n  meshkv sessions ls jobs -o json",
		Args:    optionalArg("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return a.listSessions(cmd.Context(), "")
			}
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			return a.listSessions(cmd.Context(), args[0])
		},
	}
	return parentCommand("sessions", "List the lease sessions that keep locks and keys alive", a.clientFlags(list))
}

// A leaseSession is one session, as printed by "sessions ls -o json".
type leaseSession struct {
	Keyspace string `json:"keyspace"`
	ID       string `json:"id"`
	client.SessionOrigin
	TTL   string   `json:"ttl,omitempty"`
	Left  string   `json:"left,omitempty"`
	Locks []string `json:"locks,omitempty"` // the locks that the session holds
	Keys  []string `json:"keys,omitempty"`  // the keys that are deleted with the session
}

func (a *app) listSessions(ctx context.Context, keyspace string) error {
	var all []leaseSession
	err := a.forStrongKeyspaces(ctx, keyspace, func(keyspace string, call strongCall) error {
		sessions, err := sessionsOf(keyspace, call)
		all = append(all, sessions...)
		return err
	})
	if err != nil {
		return fmt.Errorf("sessions ls: %w", err)
	}
	if a.output != formatTable {
		for _, s := range all {
			if err := a.printDone(s, s.Keyspace+"\t"+s.ID, ""); err != nil {
				return err
			}
		}
		return nil
	}
	t := display.NewTable(a.stdout, "KEYSPACE", "SESSION", "HOST", "PROCESS", "CLIENT", "AGE", "TTL", "LEFT", "KEYS", "LOCKS")
	for _, s := range all {
		keys := ""
		if s.TTL != "" { // TTL is empty if the client lacks permission to see the session's details
			keys = display.Int(len(s.Keys))
		}
		t.Row(s.Keyspace, s.ID, s.Host, s.Process, s.Client, ageOf(s.Since), s.TTL, s.Left, keys, display.Shorten([]byte(strings.Join(s.Locks, ", "))))
	}
	return t.Flush()
}

// sessionsOf describes the sessions of a keyspace, as far as the client may see them.
func sessionsOf(keyspace string, call strongCall) (sessions []leaseSession, err error) {
	list, err := call(&client.StrongCall{Kind: client.CallSessions})
	if err != nil {
		return nil, err
	}
	held := make(map[client.SessionID][]string)
	for l, err := range activeLocks(call, "") {
		if err != nil {
			return nil, err
		}
		for _, h := range l.Holders {
			held[h.Session] = append(held[h.Session], l.Name)
		}
	}
	millis := func(ms int64) string {
		return (time.Duration(ms) * time.Millisecond).Round(100 * time.Millisecond).String()
	}
	for _, id := range list.Sessions {
		s := leaseSession{Keyspace: keyspace, ID: id.String(), Locks: slices.Compact(held[id])}
		switch reply, err := call(&client.StrongCall{Kind: client.CallSession, Session: id}); {
		case errors.Is(err, client.ErrSessionLost):
			continue // the session ended after it was listed
		case err == nil:
			s.SessionOrigin, s.TTL, s.Left, s.Keys = reply.Origin, millis(reply.TTL), millis(reply.Left), reply.Keys
			s.Since = s.Since.UTC()
		case !errors.Is(err, client.ErrDenied):
			return nil, err
		}
		sessions = append(sessions, s)
	}
	return sessions, nil
}

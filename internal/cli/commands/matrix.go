package commands

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// maxMatrixNodes is the number of columns that fit on a terminal. Larger clusters
// are printed as a list of pairs.
const maxMatrixNodes = 10

// A memberView is one node's view of the other members.
type memberView struct {
	node    string
	err     error // why the node could not be queried
	members map[string]client.Member
	linked  map[string]bool
}

// collectViews asks every member that has not left for its view of the other members.
// In the results, all[i] is the view of the member names[i].
func (a *app) collectViews(ctx context.Context) (names []string, all []memberView, err error) {
	c, err := a.dialer().Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	members, err := c.Members(ctx)
	c.Close()
	if err != nil {
		return nil, nil, fmt.Errorf("members: %w", err)
	}
	for _, m := range members {
		if m.Status == client.MemberLeft {
			continue
		}
		names = append(names, m.Name)
		all = append(all, memberView{node: m.Name})
	}
	wg := fanout.New(remote.MaxConcurrentQueries)
	for i, name := range names {
		m := members[slices.IndexFunc(members, func(m client.Member) bool { return m.Name == name })]
		wg.Go(func() { all[i].members, all[i].linked, all[i].err = a.queryView(ctx, m) })
	}
	wg.Wait()
	return names, all, nil
}

// queryView fetches one member's view, with a timeout of 3 s.
func (a *app) queryView(ctx context.Context, m client.Member) (members map[string]client.Member, linked map[string]bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	c, err := a.dialer().ConnectMember(ctx, m)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	list, err := c.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	st, err := c.Status(ctx)
	if err != nil {
		return nil, nil, err
	}
	members, linked = make(map[string]client.Member), make(map[string]bool)
	for _, m := range list {
		members[m.Name] = m
	}
	for _, l := range st.Links {
		linked[l.Peer] = true
	}
	return members, linked, nil
}

func (a *app) rttCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rtt",
		Short: "Print the round-trip times between all nodes",
		Long: "Print the round-trip times between all nodes, as each node measures them. Each node has 3 s to respond;\n" +
			"those that do not are listed on stderr.",
		Example: "  meshkv rtt",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.printMatrix(cmd.Context(), "rtt_ms", func(v *memberView, to string) (cell string, value any, notable bool) {
				rtt := v.members[to].RTT
				if rtt == 0 {
					return "?", nil, false
				}
				return display.Duration(rtt), display.Millis(rtt), true
			})
		},
	}
	return a.clientFlags(cmd)
}

func (a *app) reachabilityCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reachability",
		Short: "Print how every node sees every other: alive, suspect or failed",
		Long: "Print how every node sees every other: alive, suspect, failed or unknown, with a + where there is a\n" +
			"link between the two. In a large cluster, not every pair has a link. Exit code 1 if a responding node\n" +
			"does not see another responding node as alive. With more than ten nodes, the table lists only such pairs.\n" +
			"Each node has 3 s to respond; those that do not are listed on stderr.",
		Example: "  meshkv reachability",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			split := 0
			err := a.printMatrix(cmd.Context(), "status", func(v *memberView, to string) (cell string, value any, notable bool) {
				m, ok := v.members[to]
				if !ok {
					split++
					return "unknown", "unknown", true
				}
				if m.Status != client.MemberAlive {
					split++
				}
				if cell = string(m.Status); v.linked[to] {
					cell += "+"
				}
				return cell, m.Status, m.Status != client.MemberAlive
			})
			if err == nil && split > 0 {
				return &usererr.Error{Text: fmt.Sprintf("in %s of nodes, one does not see the other as alive", display.Plural(split, "pair"))}
			}
			return err
		},
	}
	return a.clientFlags(cmd)
}

// printMatrix prints one value for each ordered pair of nodes. The function cellFor
// returns three things for a pair: the text for the table, the value of the JSON field,
// and whether the pair is notable. For a large cluster, printMatrix lists only the
// notable pairs.
func (a *app) printMatrix(ctx context.Context, field string, cellFor func(v *memberView, to string) (cell string, value any, notable bool)) error {
	ctx, cancel := a.deadline(ctx)
	defer cancel()
	names, all, err := a.collectViews(ctx)
	if err != nil {
		return err
	}
	for _, v := range all {
		if v.err != nil {
			fmt.Fprintf(a.stderr, "%s could not be queried: %s\n", display.Printable(v.node), display.OneLine(v.err.Error()))
		}
	}
	wide := len(names) > maxMatrixNodes
	var t *display.Table
	switch {
	case a.output != formatTable:
	case wide:
		t = display.NewTable(a.stdout, "FROM", "TO", strings.ToUpper(strings.TrimSuffix(field, "_ms")))
	default:
		t = display.NewTable(a.stdout, append([]string{"FROM \\ TO"}, names...)...)
	}
	for i := range all {
		v := &all[i]
		row := []string{v.node}
		for _, to := range names {
			if to == v.node || v.err != nil {
				row = append(row, "")
				continue
			}
			cell, value, notable := cellFor(v, to)
			row = append(row, cell)
			switch {
			case a.output == formatJSON:
				err = a.printJSON(map[string]any{"from": v.node, "to": to, field: value, "link": v.linked[to]})
			case a.output == formatRaw:
				_, err = fmt.Fprintf(a.stdout, "%s\t%s\t%s\n", display.Printable(v.node), display.Printable(to), cell)
			case wide && notable:
				t.Row(v.node, to, cell)
			}
			if err != nil {
				return err
			}
		}
		if t != nil && !wide {
			t.Row(row...)
		}
	}
	if t != nil {
		return t.Flush()
	}
	return nil
}

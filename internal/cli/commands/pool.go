package commands

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) poolCommand() *cobra.Command {
	var (
		o     client.AllocateOptions
		token uint64
	)
	cmd := &cobra.Command{
		Use:   "pool KS/POOL define FIRST LAST | alloc | free FIRST --token T | ls | rm",
		Short: "Allocate unique integers and ranges from a pool",
		Long: "Allocate unique integers, such as IDs or addresses, from a pool in a strong keyspace. 'define' creates the pool\n" +
			"or changes its inclusive bounds; 'alloc' allocates a block and prints its first integer and its allocation token; 'free'\n" +
			"releases a block; 'rm' removes a pool that has no allocations. Exit code 4 if no suitable block is free.",
		Example: "  meshkv pool locks/vni define 4096 8191\n  meshkv pool locks/vni alloc --label net-7\n  meshkv pool locks/vni free 4096 --token 12",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 {
				return exactArgs("KS/POOL", "COMMAND")(cmd, args)
			}
			names := []string{"KS/POOL", "COMMAND"}
			switch args[1] {
			case "define":
				names = append(names, "FIRST", "LAST")
			case "free":
				names = append(names, "FIRST")
			case "alloc", "ls", "rm":
			default:
				return usererr.Usagef("unknown pool command %q: the commands of a pool are define, alloc, free, ls and rm", display.Printable(args[1]))
			}
			return exactArgs(names...)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			keyspace, pool, err := keypath.Parse(args[0])
			if err != nil {
				return err
			}
			if err := checkPoolFlags(cmd, args[1]); err != nil {
				return err
			}
			numbers := make([]uint64, len(args)-2)
			for i, text := range args[2:] {
				if numbers[i], err = strconv.ParseUint(text, 10, 64); err != nil {
					return usererr.Usagef("%q is not an integer from 0 to 2^64-1", display.Printable(text))
				}
			}
			o.Exact = cmd.Flags().Changed("at")
			return a.withStrong(cmd.Context(), keyspace, func(ctx context.Context, s client.Strong) error {
				p := poolCall{a: a, pool: s.Allocator(pool), name: pool}
				if args[1] == "define" || args[1] == "rm" {
					p.oldRange = notes.Pool(ctx, s, keyspace, pool)
				}
				if err := p.do(ctx, args[1], numbers, &o, client.FencingToken(token)); err != nil {
					return fmt.Errorf("pool %s: %w", args[1], err)
				}
				return nil
			})
		},
	}
	cmd.Flags().Uint64Var(&o.Size, "size", 1, "for alloc: number of integers in the block")
	cmd.Flags().Uint64Var(&o.Align, "align", 1, "for alloc: the block starts at a multiple of this number")
	cmd.Flags().Uint64Var(&o.At, "at", 0, "for alloc: the block starts exactly at this integer")
	cmd.Flags().StringVar(&o.Label, "label", "", "for alloc: label shown by ls, at most 1024 bytes")
	cmd.Flags().Uint64Var(&token, "token", 0, "for free: the allocation token that alloc printed")
	return a.clientFlags(cmd)
}

// checkPoolFlags rejects flags that belong to another pool verb, and requires --token
// for free.
func checkPoolFlags(cmd *cobra.Command, verb string) error {
	of := map[string][]string{"alloc": {"size", "align", "at", "label"}, "free": {"token"}}
	for _, v := range slices.Sorted(maps.Keys(of)) {
		for _, name := range of[v] {
			if cmd.Flags().Changed(name) && v != verb {
				return usererr.Usagef("--%s is for %s only; other pool commands do not accept it", name, v)
			}
		}
	}
	if verb == "free" && !cmd.Flags().Changed("token") {
		return usererr.Usagef("--token is missing: pass the block's allocation token ('pool ls' shows it). The token prevents freeing another client's block by mistake")
	}
	return nil
}

type poolCall struct {
	a    *app
	pool client.Allocator
	name string

	oldRange string // before a define or rm, if known
}

// noteRange reports the range that the pool had, unless it equals newRange.
func (p *poolCall) noteRange(newRange string) {
	if p.oldRange != "" && p.oldRange != newRange {
		p.a.note("pool " + p.name + " had the range " + p.oldRange)
	}
}

func (p *poolCall) do(ctx context.Context, verb string, numbers []uint64, o *client.AllocateOptions, token client.FencingToken) error {
	switch verb {
	case "define":
		if err := p.pool.Define(ctx, numbers[0], numbers[1]); err != nil {
			return err
		}
		newRange := fmt.Sprintf("%d to %d", numbers[0], numbers[1])
		p.noteRange(newRange)
		return p.a.printDone(map[string]any{"name": p.name, "first": numbers[0], "last": numbers[1]}, p.name, display.Printable(p.name)+": "+newRange)
	case "alloc":
		block, err := p.pool.Allocate(ctx, o)
		if err != nil {
			return err
		}
		return p.a.printDone(block, fmt.Sprintf("%d\t%d", block.First, block.Token), fmt.Sprintf("%s, token %d", blockText(block), block.Token))
	case "free":
		if err := p.pool.Free(ctx, numbers[0], token); err != nil {
			return err
		}
		return p.a.printDone(map[string]any{"name": p.name, "freed": numbers[0]}, strconv.FormatUint(numbers[0], 10),
			fmt.Sprintf("%s: %d is free", display.Printable(p.name), numbers[0]))
	case "rm":
		if err := p.pool.Remove(ctx); err != nil {
			return err
		}
		p.noteRange("")
		return p.a.printDone(map[string]any{"name": p.name, "removed": true}, p.name, display.Printable(p.name)+": removed")
	}
	blocks, err := p.pool.List(ctx)
	if err != nil {
		return err
	}
	return p.list(blocks)
}

// blockText formats a block as a single integer or as FIRST-LAST.
func blockText(b client.Allocation) string {
	if b.Size <= 1 {
		return strconv.FormatUint(b.First, 10)
	}
	return fmt.Sprintf("%d-%d", b.First, b.First+b.Size-1)
}

func (p *poolCall) list(blocks []client.Allocation) error {
	switch p.a.output {
	case formatJSON:
		return p.a.printJSON(struct {
			Name        string              `json:"name"`
			Allocations []client.Allocation `json:"allocations"`
		}{p.name, append([]client.Allocation{}, blocks...)})
	case formatRaw:
		for _, b := range blocks {
			fmt.Fprintf(p.a.stdout, "%d\t%d\t%d\n", b.First, b.Size, b.Token)
		}
		return nil
	}
	t := display.NewTable(p.a.stdout, "BLOCK", "TOKEN", "SESSION", "LABEL")
	for _, b := range blocks {
		session := ""
		if b.Session != 0 {
			session = b.Session.String()
		}
		t.Row(blockText(b), strconv.FormatUint(uint64(b.Token), 10), session, b.Label)
	}
	return t.Flush()
}

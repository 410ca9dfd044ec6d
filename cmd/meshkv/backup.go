package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/node"
)

func (a *app) backupCommand() *cobra.Command {
	var (
		only []string
		dry  bool
	)
	cmd := &cobra.Command{
		Use:   "backup FILE|-",
		Short: "Write everything that a cluster holds to a file",
		Long: "Write all keyspaces to a file, for 'meshkv restore': keys of every type, times to live and settings. Each keyspace is\n" +
			"as it was at one moment; writers go on meanwhile. - writes to stdout.\n\n" +
			"The file appears under its name when it is whole, and replaces one of before. What is bound to the life of a node or a\n" +
			"session is left out and counted. Clients, their rights, tokens and certificates are not in it.",
		Example: "  meshkv backup /var/backups/meshkv.backup\n  meshkv backup - --keyspaces config,net | zstd > config.zst",
		Args:    exactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			file := args[0]
			if a.isStdout(file) {
				file = "-"
			}
			if file == "-" && !dry && isTerminal(a.stdout) {
				return usagef("the backup is written to stdout: meshkv backup - > FILE")
			}
			for _, name := range only {
				if err := checkKeyspace(name); err != nil {
					return err
				}
			}
			r := report{File: args[0], DryRun: dry, verb: "saved"}
			err := a.withBackedUp(cmd.Context(), only, func(ctx context.Context, c remoteNode, all []client.KeyspaceInfo) error {
				if dry {
					for _, info := range all {
						r.add(reported{Name: info.Name, Mode: info.Mode, Keys: info.Keys})
					}
					return nil
				}
				return a.intoFile(file, func(w io.Writer) error { return a.backup(ctx, c, w, all, &r) })
			})
			if err != nil {
				return fmt.Errorf("backup: %w", err)
			}
			out := a.stdout
			if file == "-" && !dry {
				out = a.stderr
			}
			return a.printReport(out, &r)
		},
	}
	cmd.Flags().StringSliceVar(&only, "keyspaces", nil, "KS,... to save (default: all)")
	cmd.Flags().BoolVar(&dry, "dry-run", false, "only show what would be saved")
	typed(cmd, "keyspaces")
	return a.longFlags(cmd)
}

// withBackedUp runs fn with the keyspaces to save, by name.
func (a *app) withBackedUp(ctx context.Context, only []string, fn func(ctx context.Context, c remoteNode, all []client.KeyspaceInfo) error) error {
	c, err := a.connect(ctx, a.addr)
	if err != nil {
		return err
	}
	defer c.Close()
	all, err := c.Keyspaces(ctx)
	if err != nil {
		return err
	}
	missing := func() int {
		return slices.IndexFunc(only, func(name string) bool {
			return !slices.ContainsFunc(all, func(i client.KeyspaceInfo) bool { return i.Name == name })
		})
	}
	if len(only) == 0 || missing() >= 0 {
		st, err := c.Status(ctx)
		if err != nil {
			return err
		}
		var unasked []string
		if all, unasked, err = a.everyKeyspace(ctx, c, st.Name, all); err != nil {
			return err
		}
		lacks := len(all) == 0 || missing() >= 0
		if waits := strings.Join(st.NotReady, ", "); !st.Ready && lacks {
			return &failure{text: "the node is not ready, and does not know yet which keyspaces there are: " + waits, cause: client.ErrJoining}
		} else if !st.Ready && len(only) == 0 {
			fmt.Fprintf(a.stderr, "the node is not ready, and others may have keyspaces that it does not know: %s\n", printable(waits))
		}
		if len(unasked) > 0 && (lacks || len(only) == 0) {
			fmt.Fprintf(a.stderr, "members that cannot be asked: %s. Keyspaces that only they hold are left out\n", printable(strings.Join(unasked, ", ")))
		}
	}
	if i := missing(); i >= 0 {
		return fmt.Errorf("keyspace %s: %w", only[i], client.ErrNotFound)
	}
	if len(only) > 0 {
		all = slices.DeleteFunc(all, func(i client.KeyspaceInfo) bool { return !slices.Contains(only, i.Name) })
	}
	return fn(ctx, c, all)
}

// A wish is what a member says that it holds.
type wish struct {
	Keyspaces []string `json:"keyspaces"` // *: all that there are
	Without   []string `json:"without"`
}

func (w wish) all() bool { return slices.Contains(w.Keyspaces, "*") }

func (w wish) holds(name string) bool {
	return !slices.Contains(w.Without, name) && (w.all() || slices.Contains(w.Keyspaces, name))
}

func (w wish) equal(o wish) bool {
	return slices.Equal(w.Keyspaces, o.Keyspaces) && slices.Equal(w.Without, o.Without)
}

// holdAll reports whether each keyspace that there is has a holder among those with the wishes.
func holdAll(wishes []wish) bool {
	return slices.ContainsFunc(wishes, func(w wish) bool {
		return w.all() && !slices.ContainsFunc(w.Without, func(name string) bool {
			return !slices.ContainsFunc(wishes, func(o wish) bool { return o.holds(name) })
		})
	})
}

// everyKeyspace adds, to the keyspaces of the asked node, those of members that hold others, and sorts all by name. Unasked are members
// that may hold further ones, and are not alive or not in the directory.
func (a *app) everyKeyspace(ctx context.Context, c remoteNode, self string, all []client.KeyspaceInfo) (_ []client.KeyspaceInfo, unasked []string, err error) {
	members, err := c.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	directory, err := c.Keyspace(ctx, "_members")
	if err != nil {
		return nil, nil, err
	}
	wishes := make(map[string]wish)
	for e, err := range directory.List(ctx, "", nil) {
		var w wish
		if err == nil {
			err = json.Unmarshal(e.Value, &w)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("read the directory of members: %w", err)
		}
		wishes[e.Key] = w
	}
	asked := []wish{wishes[self]}
	for _, m := range members {
		w, known := wishes[m.Name]
		switch {
		case m.Name == self, m.Status == client.MemberLeft, strings.Trim(m.Inc, "0") == "": // the last is no node of meshkv
			continue
		case m.Status != client.MemberAlive || !known:
			unasked = append(unasked, m.Name)
			continue
		case slices.ContainsFunc(asked, w.equal):
			continue
		}
		asked = append(asked, w)
		others, err := a.keyspacesOf(ctx, m)
		if err != nil {
			return nil, nil, fmt.Errorf("keyspaces of member %s: %w", m.Name, err)
		}
		for _, info := range others {
			if !slices.ContainsFunc(all, func(i client.KeyspaceInfo) bool { return i.Name == info.Name }) {
				all = append(all, info)
			}
		}
	}
	all = slices.DeleteFunc(all, func(i client.KeyspaceInfo) bool {
		aside := strings.HasSuffix(i.Name, client.EventualSuffix)
		if aside {
			fmt.Fprintf(a.stderr, "%s is left out: nothing can be put there; see 'meshkv ls %s'\n", i.Name, i.Name)
		}
		return aside
	})
	slices.SortFunc(all, func(a, b client.KeyspaceInfo) int { return strings.Compare(a.Name, b.Name) })
	if holdAll(asked) {
		unasked = nil
	}
	return all, unasked, nil
}

func (a *app) keyspacesOf(ctx context.Context, m client.Member) ([]client.KeyspaceInfo, error) {
	c, err := a.connectMember(ctx, m)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Keyspaces(ctx)
}

// isStdout reports whether a file is where stdout goes, such as /dev/stdout.
func (a *app) isStdout(name string) bool {
	f, ok := a.stdout.(*os.File)
	if !ok {
		return false
	}
	out, err := f.Stat()
	if err != nil {
		return false
	}
	info, err := os.Stat(name)
	return err == nil && os.SameFile(out, info)
}

// behindLinks is the name of the file that links lead to. It need not be there yet.
func behindLinks(name string) (string, error) {
	for range 40 { // more are a circle
		if to, err := filepath.EvalSymlinks(name); err == nil {
			return to, nil
		}
		to, err := os.Readlink(name)
		if err != nil {
			return name, nil // nothing is there
		}
		if !filepath.IsAbs(to) {
			dir, err := filepath.EvalSymlinks(filepath.Dir(name))
			if err != nil {
				return "", err
			}
			to = filepath.Join(dir, to)
		}
		name = to
	}
	return "", fmt.Errorf("%s: too many links", name)
}

// intoFile has write fill a file, which appears under its name when it is whole. Links stay. What is no regular file, such as a pipe,
// is written as it is.
func (a *app) intoFile(name string, write func(io.Writer) error) (err error) {
	if name == "-" {
		return write(a.stdout)
	}
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		return usagef("%s is a directory: name a file", name)
	} else if err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(write(f), f.Close())
	}
	if name, err = behindLinks(name); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".partial-")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			f.Close()
			os.Remove(f.Name())
		}
	}()
	if err := write(f); err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	if dir, err := os.Open(filepath.Dir(name)); err == nil { // Windows opens none
		defer dir.Close()
		_ = dir.Sync() // the file itself is on disk
	}
	return nil
}

// backup writes the keyspaces to w.
func (a *app) backup(ctx context.Context, c remoteNode, w io.Writer, all []client.KeyspaceInfo, r *report) error {
	st, err := c.Status(ctx)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(w, 64<<10)
	out, err := backup.NewWriter(buffered, backup.Head{Node: st.Name, Program: node.Version(), At: time.Now().UTC()})
	if err != nil {
		return err
	}
	progress := newBar(a.stderr)
	defer progress.show("")
	for _, info := range all {
		count, err := a.backupKeyspace(ctx, c, out, &info, progress)
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", info.Name, err)
		}
		r.add(reported{Name: info.Name, Mode: info.Mode, Keys: count.Keys, Bound: count.Bound})
	}
	return errors.Join(out.Close(), buffered.Flush())
}

func (a *app) backupKeyspace(ctx context.Context, c remoteNode, out *backup.Writer, info *client.KeyspaceInfo, progress *bar) (count backup.Count, err error) {
	k := backup.Keyspace{Name: info.Name, Mode: info.Mode}
	var portions iter.Seq2[[]byte, error]
	if info.Mode == modeStrong {
		s, err := c.Strong(ctx, info.Name)
		if err != nil {
			return count, err
		}
		at, err := s.Txn(ctx, &client.Txn{})
		if err != nil {
			return count, err
		}
		group, err := c.StrongInfo(ctx, info.Name)
		if err != nil {
			return count, err
		}
		k.Revision, k.Quota, k.OwnLog = at.Revision, group.Quota, !strings.HasPrefix(group.Group, sharedLogs)
		for _, v := range group.Voters {
			if v.Role == "voter" {
				k.Voters++
			}
		}
		portions = strongContents(ctx, s, at.Revision)
	} else {
		if info.Settings != (client.KeyspaceSettings{}) {
			k.Settings = &info.Settings
		}
		ks, err := c.Keyspace(ctx, info.Name)
		if err != nil {
			return count, err
		}
		portions = client.PackedContents(ctx, ks)
	}
	if err := out.Begin(k); err != nil {
		return count, err
	}
	for changes, err := range portions {
		if errors.Is(err, client.ErrBadRequest) {
			return count, &failure{text: "the node that has it is of an older version, which knows no backups: upgrade it, or use 'meshkv export --all'", cause: err}
		}
		if err == nil {
			err = out.Packed(changes)
		}
		if err != nil {
			return count, err
		}
		progress.show(cut(fmt.Sprintf("%s: %s of about %s values", info.Name, thousands(out.Count().Changes), thousands(max(info.Cells, info.Keys)))))
	}
	return out.End()
}

// strongContents is client.PackedContents for a strong keyspace.
func strongContents(ctx context.Context, s client.Strong, revision uint64) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		var (
			p      client.Portion
			packed []byte
		)
		for e, err := range s.List(ctx, "", &client.ListOptions{Revision: revision}) {
			if err != nil {
				yield(nil, err)
				return
			}
			if c := (client.Change{Verb: client.VerbPut, Key: e.Key, Value: e.Value, Ephemeral: e.Ephemeral}); !p.Add(c) {
				packed = p.AppendTo(packed[:0])
				if !yield(packed, nil) {
					return
				}
				p.Add(c)
			}
		}
		if !p.Empty() {
			yield(p.AppendTo(packed[:0]), nil)
		}
	}
}

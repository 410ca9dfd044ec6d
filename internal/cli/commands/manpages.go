//go:build manpages

package commands

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/meshkv/meshkv/internal/cli/userdocs"
)

// With the manpages build tag, the binary only writes the manual, man pages and shell completions
// into a directory and exits. It must run in the root of the repository. The tag keeps the generator out of the released binary.
func init() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run -tags manpages ./cmd/meshkv DIR")
		os.Exit(codeUsage)
	}
	if err := writeManual(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(codeError)
	}
	os.Exit(codeOK)
}

func writeManual(dir string) error {
	pages, completions := filepath.Join(dir, "man"), filepath.Join(dir, "completions")
	for _, d := range []string{pages, completions} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return err
		}
	}
	root := newApp(nil, nil, nil, os.LookupEnv).rootCommand()
	root.Long += "\n\nThe package installs the manual as /usr/share/doc/meshkv/README.md. It is also at " + userdocs.Repository + "."
	return errors.Join(
		userdocs.Write(filepath.Join(dir, "manual"), os.DirFS(".")),
		writePages(root, pages),
		root.GenBashCompletionFileV2(filepath.Join(completions, "meshkv.bash"), true),
		root.GenZshCompletionFile(filepath.Join(completions, "_meshkv")),
		root.GenFishCompletionFile(filepath.Join(completions, "meshkv.fish"), true),
	)
}

// writePages writes gzipped man pages for a command and its subcommands.
func writePages(c *cobra.Command, dir string) error {
	if c.Hidden {
		return nil
	}
	c.DisableAutoGenTag = true
	var page, packed bytes.Buffer
	if err := doc.GenMan(c, &doc.GenManHeader{Section: "1", Source: "meshkv"}, &page); err != nil {
		return err
	}
	z := gzip.NewWriter(&packed)
	z.Write(page.Bytes()) // writes to a bytes.Buffer cannot fail
	if err := z.Close(); err != nil {
		return err
	}
	name := strings.ReplaceAll(c.CommandPath(), " ", "-") + ".1.gz"
	if err := os.WriteFile(filepath.Join(dir, name), packed.Bytes(), 0o644); err != nil {
		return err
	}
	for _, sub := range c.Commands() {
		if err := writePages(sub, dir); err != nil {
			return err
		}
	}
	return nil
}

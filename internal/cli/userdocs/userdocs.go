// Package userdocs prepares the copy of the manual that packages and archives contain, and finds
// that copy at run time.
package userdocs

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Repository is the URL of the source code. Its README is the first page of the manual.
const Repository = "https://github.com/meshkv/meshkv"

// Location returns the first page of the manual for the binary at the path executable: the
// installed file if there is one, and otherwise its URL.
func Location(executable string) string {
	bin := filepath.Dir(executable)
	for _, dir := range []string{
		bin, // an unpacked archive
		filepath.Join(bin, "..", "share", "doc", "meshkv"), // a package
	} {
		if _, err := os.Stat(filepath.Join(dir, "docs", "reference", "cli.md")); err == nil && filepath.IsAbs(dir) {
			return filepath.Join(dir, "README.md")
		}
	}
	return Repository + "#readme"
}

// Write replaces dir with a copy of the manual in repo, the root of the source code. The copy keeps
// the layout, so links within the manual work offline. Links to other files of the repository
// become URLs.
func Write(dir string, repo fs.FS) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	for _, root := range roots {
		err := fs.WalkDir(repo, root, func(name string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || !inManual(name) {
				return err
			}
			data, err := fs.ReadFile(repo, name)
			if err != nil {
				return err
			}
			if path.Ext(name) == ".md" {
				data = []byte(rewriteLinks(name, string(data)))
			}
			target := filepath.Join(dir, filepath.FromSlash(name))
			if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
				return err
			}
			return os.WriteFile(target, data, 0o644)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// roots are the files and directories of the repository that make up the manual.
var roots = []string{"README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE", "docs", "packaging/helm/meshkv/README.md"}

// inManual reports whether Write copies the file or directory name.
func inManual(name string) bool {
	return path.Ext(name) != ".go" && slices.ContainsFunc(roots, func(root string) bool { return strings.HasPrefix(name+"/", root+"/") })
}

// rewriteLinks returns the text of page with URLs in place of the links that leave the manual.
func rewriteLinks(page, text string) string {
	// Code is matched too, so that an expression such as f[T](x) is not taken for a link.
	codeOrLink := regexp.MustCompile("(?s)```.*?```|`[^`]*`" + `|\]\([^()\s:#][^()\s:]*\)`)
	return codeOrLink.ReplaceAllStringFunc(text, func(match string) string {
		if match[0] == '`' {
			return match
		}
		target := path.Join(path.Dir(page), match[len("]("):len(match)-len(")")])
		if file, _, _ := strings.Cut(target, "#"); inManual(file) {
			return match
		}
		return "](" + Repository + "/blob/main/" + target + ")"
	})
}

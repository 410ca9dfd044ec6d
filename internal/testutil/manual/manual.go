// Package manual reads the code blocks of the documentation, for tests that run its commands as written.
package manual

import (
	"os"
	"strings"
	"testing"
)

// Read returns the text of the Markdown file at path.
func Read(t testing.TB, path string) string {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// Section returns the section with the given second-level heading, in the Markdown file at path. The empty
// heading selects the text before the first section.
func Section(t testing.TB, path, heading string) string {
	t.Helper()
	section, found := Read(t, path), true
	if heading != "" {
		_, section, found = strings.Cut(section, "\n## "+heading+"\n")
	}
	if !found {
		t.Fatalf("%s has no section %q", path, heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

// Blocks returns the code blocks of a [Section], and fails the test if there are none.
func Blocks(t testing.TB, path, heading string) (blocks []string) {
	t.Helper()
	section := Section(t, path, heading)
	parts := strings.Split(section, "\n```")
	for i := 1; i < len(parts); i += 2 {
		_, code, _ := strings.Cut(parts[i], "\n") // after the name of the language
		blocks = append(blocks, code)
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no section %q with a code block", path, heading)
	}
	return blocks
}

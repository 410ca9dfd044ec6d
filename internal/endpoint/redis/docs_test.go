package redis

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestCommandsAreDocumented compares the commands with the tables of docs/redis/commands.md.
func TestCommandsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/redis/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	_, served, _ := strings.Cut(string(page), "\n## What is served\n")
	served, others, _ := strings.Cut(served, "\n## What is not served\n")
	others, _, _ = strings.Cut(others, "\n## ")
	for name := range newCommands() {
		if !strings.Contains(served, "`"+strings.ToUpper(name)+"`") {
			t.Errorf("docs/redis/commands.md does not name %s, which is served", name)
		}
	}
	for name := range unsupported {
		if strings.Contains(served, "`"+strings.ToUpper(name)+"`") {
			t.Errorf("docs/redis/commands.md names %s, which is refused", name)
		}
		if !strings.Contains(others, "`"+strings.ToUpper(name)+"`") {
			t.Errorf("docs/redis/commands.md does not name %s, which is refused", name)
		}
	}
	for row := range strings.Lines(others) {
		first, _, _ := strings.Cut(strings.TrimPrefix(row, "| "), " | ")
		for _, m := range regexp.MustCompile("`([A-Z_]+)`").FindAllStringSubmatch(first, -1) {
			if unsupported[strings.ToLower(m[1])] == "" {
				t.Errorf("docs/redis/commands.md says that %s is not served, but the server has no explanation for it", m[1])
			}
		}
	}
}

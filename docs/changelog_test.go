package docs_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// TestChangelog checks that each release in CHANGELOG.md has a date, and that each section starts with a list of the five
// things that a user will notice.
func TestChangelog(t *testing.T) {
	enterRoot(t)
	text, err := os.ReadFile("CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	sections := strings.Split(string(text), "\n## ")[1:]
	if len(sections) == 0 {
		t.Fatal("CHANGELOG.md has no releases")
	}
	release := regexp.MustCompile(`^\d+\.\d+\.\d+ \((.+)\)$`)
	item := regexp.MustCompile(`(?m)^\d+\. `)
	for i, section := range sections {
		heading, body, _ := strings.Cut(section, "\n")
		if m := release.FindStringSubmatch(heading); m != nil {
			if _, err := time.Parse(time.DateOnly, m[1]); err != nil {
				t.Errorf("%s: %v", heading, err)
			}
		} else if i > 0 || heading != "Unreleased" {
			t.Errorf("got the heading %q, want the form \"1.2.3 (2006-01-02)\"", heading)
		}
		first, _, _ := strings.Cut(strings.TrimSpace(body), "\n\n")
		if got := len(item.FindAllString(first, -1)); got != 5 || !strings.HasPrefix(first, "1. ") {
			t.Errorf("%s: got %d numbered items in the first paragraph, want a list of the 5 things that a user will notice", heading, got)
		}
	}
}

// Package limitsdoc lets a package's tests check its limits against docs/limits.md. A test formats the documented phrase from
// the value in the code, so it fails when only one of the two changes.
package limitsdoc

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"
)

// Check fails the test unless docs/limits.md contains the formatted phrase.
func Check(t testing.TB, format string, args ...any) {
	t.Helper()
	if phrase := fmt.Sprintf(format, args...); !contains(readPage(t), phrase) {
		t.Errorf("docs/limits.md does not contain %q; update the page or the limit", phrase)
	}
}

// contains reports whether the phrase occurs on the page as whole words and numbers: "links: 25" does not match
// "links: 256", and "links: 1" does not match "links: 1,024".
func contains(page, phrase string) bool {
	return regexp.MustCompile(`(^|[^\w,.])` + regexp.QuoteMeta(phrase) + `($|[^\w,.]|[,.](\D|$))`).MatchString(page)
}

// readPage finds the page from the directory of the package under test.
func readPage(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for {
		page, err := os.ReadFile(filepath.Join(dir, "docs", "limits.md"))
		if err == nil {
			return string(page)
		}
		if !os.IsNotExist(err) || filepath.Dir(dir) == dir {
			t.Fatalf("find docs/limits.md: %v", err)
		}
		dir = filepath.Dir(dir)
	}
}

// Count formats n with thousands separators, as in "16,384".
func Count(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Size formats a number of bytes in MiB or GiB without rounding, as in "1.5 MiB".
func Size(bytes int64) string {
	if bytes >= 1<<30 {
		return fmt.Sprintf("%v GiB", float64(bytes)/(1<<30))
	}
	return fmt.Sprintf("%v MiB", float64(bytes)/(1<<20))
}

// Duration formats d as "an hour" or in seconds, as in "620 s".
func Duration(d time.Duration) string {
	if d == time.Hour {
		return "an hour"
	}
	return fmt.Sprintf("%v s", d.Seconds())
}

// Fraction formats 1/n, as in "a quarter".
func Fraction(n int) string {
	switch n {
	case 4:
		return "a quarter"
	case 16:
		return "a sixteenth"
	}
	return fmt.Sprintf("1/%d", n)
}

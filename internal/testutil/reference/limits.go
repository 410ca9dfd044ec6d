package reference

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Limit fills values into a phrase of docs/reference/limits.md. The phrase has %s in place of each value, and must occur exactly once.
// Each package fills in its own limits, because most of the constants are not exported.
func Limit(t testing.TB, phrase string, values ...any) {
	t.Helper()
	Edit(t, "reference/limits.md", func(page string) (string, error) { return fill(page, phrase, fmt.Sprintf(phrase, values...)) })
}

// anyValue matches the results of Count, Size, Duration and Fraction.
const anyValue = `\b(?:1/\d+|\d+(?:[,.]\d+)*(?: [MG]iB| s)?|an hour|a quarter|a sixteenth)\b`

// fill replaces the one occurrence of phrase, whichever values it has, with filled.
func fill(page, phrase, filled string) (string, error) {
	found := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(phrase), "%s", anyValue)).FindAllStringIndex(page, -1)
	if len(found) != 1 {
		return "", fmt.Errorf("the phrase %q occurs %d times, want once", phrase, len(found))
	}
	return page[:found[0][0]] + filled + page[found[0][1]:], nil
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

package display

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Int formats n in decimal, without separators.
func Int[N int | int64 | uint64](n N) string { return strconv.FormatInt(int64(n), 10) }

// Thousands formats n with commas as thousands separators.
func Thousands[N int | int64 | uint64](n N) string {
	digits := Int(n)
	var b strings.Builder
	for i, d := range digits {
		if rest := len(digits) - i; i > 0 && rest%3 == 0 && digits[i-1] != '-' {
			b.WriteByte(',')
		}
		b.WriteRune(d)
	}
	return b.String()
}

// Keys formats a number of keys, such as "1 key" or "1,024 keys".
func Keys(n int) string {
	if n == 1 {
		return "1 key"
	}
	return Thousands(n) + " keys"
}

// Plural formats a count with its noun, such as "1 file" or "2 files".
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// Size formats a number of bytes with a binary unit and about three digits.
func Size(n int64) string {
	if n < 1024 {
		return Int(n) + " B"
	}
	x, unit := float64(n), 0
	for x >= 999.5 && unit < 4 {
		x, unit = x/1024, unit+1
	}
	digits := 0
	if x < 10 {
		digits = 1
	}
	return strconv.FormatFloat(x, 'f', digits, 64) + []string{" B", " KiB", " MiB", " GiB", " TiB"}[unit]
}

// ParseSize parses a positive number of bytes, such as 1048576, 64KiB, 512MiB or 2GiB.
// The empty string yields 0.
func ParseSize(text string) (uint64, error) {
	if text == "" {
		return 0, nil
	}
	digits, shift := text, 0
	for i, unit := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if before, ok := strings.CutSuffix(text, unit); ok {
			digits, shift = before, 10*(i+1)
		}
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || n == 0 || n > math.MaxUint64>>shift {
		return 0, errors.New("use a number of bytes, optionally with KiB, MiB, GiB or TiB")
	}
	return n << shift, nil
}

// Timestamp formats t as RFC 3339 in UTC with milliseconds. It returns "" for the zero
// time.
func Timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// Millis converts d to fractional milliseconds, for JSON output.
func Millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// Duration formats d rounded to a few significant digits. It returns "" for zero.
func Duration(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d < time.Millisecond:
		return d.Round(time.Microsecond).String()
	case d < time.Second:
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Millisecond).String()
}

package kvfile

import (
	"fmt"
	"strings"
	"time"
)

// parseTime reads RFC 3339 and the variations that databases and programming languages print: a space instead of the T, no
// seconds, and a zone written as UTC, +01 or +0100. It rejects a time without a zone, because a wrong guess expires keys early.
func parseTime(text string) (time.Time, error) {
	s := strings.ToUpper(strings.Join(strings.Fields(text), " "))
	if date := len(time.DateOnly); len(s) > date && s[date] == ' ' {
		s = s[:date] + "T" + s[date+1:]
	}
	s = strings.NewReplacer(" ", "", "+0000 UTC", "Z", "UTC", "Z", "GMT", "Z").Replace(s)
	for _, clock := range []string{"T15:04:05", "T15:04", ""} {
		if _, err := time.Parse(time.DateOnly+clock, s); err == nil {
			return time.Time{}, fmt.Errorf("the expiry time %q has no time zone; write it as 2030-01-31T12:00:00Z or 2030-01-31T13:00:00+01:00", text)
		}
		for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
			if t, err := time.Parse(time.DateOnly+clock+zone, s); err == nil && clock != "" {
				return t, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf("invalid expiry time %.60q; write it as 2030-01-31T12:00:00Z", text)
}

package client

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// ParseMoment parses a time in the past. It accepts:
//
//   - a duration ago, such as "10m", "10min", "-10m", "1d" or "2 hours ago";
//   - a timestamp, such as "2026-01-02T15:04:05Z" or "2026-01-02 15:04 +0100";
//   - a time of day, such as "14:05", which means its latest occurrence;
//   - Unix seconds, such as "1767366245".
//
// A time without a zone is local. The suffix "@NODE" sets [Moment.Node]. The error matches
// ErrBadRequest.
func ParseMoment(text string) (Moment, error) { return parseMoment(text, time.Now()) }

func parseMoment(text string, now time.Time) (Moment, error) {
	text, node, _ := strings.Cut(text, "@")
	text = strings.TrimSpace(text)
	if ago, ok := parseAgo(text); ok {
		return Moment{Ago: ago, Node: node}, nil
	}
	if t, ok := parseTimestamp(text, now); ok && t.Unix() > 0 {
		return Moment{At: t, Node: node}, nil
	}
	return Moment{}, fmt.Errorf("%w: a time must be a duration ago, such as 10m, a time of day, such as 14:05, or a timestamp, such as 2026-01-02T15:04:05Z", ErrBadRequest)
}

var (
	durationTerm = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-z]+) ?`)
	unixSeconds  = regexp.MustCompile(`^\d{9,10}(\.\d{1,9})?$`)
	// In a URL, an unescaped plus sign before the zone's offset arrives as a space.
	timestamp = regexp.MustCompile(`^(?:(\d{4}-\d\d-\d\d)[Tt ])?(\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)?(?: ?([Zz]|UTC)| ?([-+ ])(\d\d):?(\d\d)?(?: [A-Z]+)?)?$`)
)

func unitOf(name string) time.Duration {
	switch name {
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	}
	return 0
}

func parseAgo(text string) (time.Duration, bool) {
	text = strings.TrimSuffix(strings.TrimPrefix(text, "-"), " ago")
	if d, err := time.ParseDuration(text); err == nil {
		return d, d >= 0
	}
	sum := 0.0
	for first := true; first || text != ""; first = false {
		term := durationTerm.FindStringSubmatch(text)
		if term == nil || unitOf(term[2]) == 0 {
			return 0, false
		}
		n, _ := strconv.ParseFloat(term[1], 64) // infinite if out of range
		sum, text = sum+n*float64(unitOf(term[2])), text[len(term[0]):]
	}
	return time.Duration(sum), sum < math.MaxInt64
}

func parseTimestamp(text string, now time.Time) (time.Time, bool) {
	if unixSeconds.MatchString(text) {
		sinceEpoch, err := time.ParseDuration(text + "s")
		return time.Unix(0, int64(sinceEpoch)), err == nil
	}
	if t, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return t, true
	}
	m := timestamp.FindStringSubmatch(text)
	if m == nil {
		return time.Time{}, false
	}
	date, clock, seconds, utc, sign, hours, minutes := m[1], m[2], m[3], m[4], m[5], m[6], m[7]
	if seconds == "" {
		seconds = ":00"
	}
	switch {
	case utc != "":
		now = now.UTC()
	case sign != "":
		zone, err := time.Parse("-0700", strings.Replace(sign, " ", "+", 1)+(hours + minutes + "00")[:4])
		if err != nil {
			return time.Time{}, false
		}
		_, offset := zone.Zone()
		now = now.In(time.FixedZone("", offset))
	}
	on := func(date string) (time.Time, bool) {
		t, err := time.ParseInLocation(time.DateTime, date+" "+clock+seconds, now.Location())
		return t, err == nil
	}
	if date != "" {
		return on(date)
	}
	if t, ok := on(now.Format(time.DateOnly)); !t.After(now) {
		return t, ok
	}
	return on(now.AddDate(0, 0, -1).Format(time.DateOnly))
}

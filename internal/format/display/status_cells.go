package display

import (
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// maxNameWidth is the number of columns to which ShortName truncates.
const maxNameWidth = 18

// ShortName escapes a name, and truncates it to fit a column of a wide table.
func ShortName(name string) string {
	runes := []rune(Printable(name))
	if len(runes) <= maxNameWidth {
		return string(runes)
	}
	return string(runes[:maxNameWidth-3]) + "..."
}

// Age formats the age of an observation in whole seconds. A negative age, which clock skew can
// cause, becomes zero.
func Age(d time.Duration) string { return max(d, 0).Round(time.Second).String() }

// MemberCounts returns a text such as "998 alive, 2 failed".
func MemberCounts(counts map[client.MemberStatus]int) string {
	var parts []string
	for _, s := range []client.MemberStatus{client.MemberAlive, client.MemberSuspect, client.MemberFailed, client.MemberLeft} {
		if n := counts[s]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, s))
		}
	}
	return strings.Join(parts, ", ")
}

// MemberNote says why and since when a member is down, as far as that is known.
func MemberNote(m client.Member, now time.Time) string {
	var parts []string
	if m.Stopped {
		parts = append(parts, "stopped")
	}
	if !m.LastSeen.IsZero() {
		parts = append(parts, "last seen over "+Age(now.Sub(m.LastSeen))+" ago") // the failure was detected then
	}
	return strings.Join(parts, ", ")
}

// Unless returns the text of a figure, or "-" if the figure is unknown.
func Unless(unknown bool, figure string) string {
	if unknown {
		return "-"
	}
	return figure
}

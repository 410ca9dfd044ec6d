package report

import (
	"fmt"
	"strings"
)

// MaxWarnings is the largest number of warnings that a node reports at once.
const MaxWarnings = 50

// maxListed is the number of names after which List truncates.
const maxListed = 10

// List joins names with commas. It truncates a long list with "and N more".
func List(names []string) string {
	text := strings.Join(names[:min(len(names), maxListed)], ", ")
	if over := len(names) - maxListed; over > 0 {
		text += fmt.Sprintf(" and %d more", over)
	}
	return text
}

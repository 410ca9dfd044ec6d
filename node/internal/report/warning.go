package report

import (
	"fmt"
	"strings"
)

// MaxWarnings is the largest number of warnings that a node reports at once.
const MaxWarnings = 50

// MaxListed is the number of names after which List truncates.
const MaxListed = 10

// List joins names with commas. It truncates a long list with "and N more".
func List(names []string) string {
	text := strings.Join(names[:min(len(names), MaxListed)], ", ")
	if over := len(names) - MaxListed; over > 0 {
		text += fmt.Sprintf(" and %d more", over)
	}
	return text
}

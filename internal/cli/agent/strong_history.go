package agent

import (
	"time"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// parseStrongHistory converts --strong-history to node.Config.StrongHistory.
func parseStrongHistory(text string) (time.Duration, error) {
	switch text {
	case "":
		return 0, nil
	case "forever":
		return -1, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < time.Minute {
		return 0, usererr.Usagef("--strong-history %q: use a duration of at least 1m, such as 24h, or forever", display.Printable(text))
	}
	return d, nil
}

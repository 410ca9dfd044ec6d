package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/format/display"
)

// describeConflicts returns a line about the keys that have concurrent values, if there are any.
// They are not a problem, because they are normal in a keyspace with several writers.
func (e *Survey) describeConflicts() []string {
	most := make(map[string]int) // by keyspace, at any node
	for _, n := range e.responding() {
		for i := range n.NodeStatus.Keyspaces {
			if k := &n.NodeStatus.Keyspaces[i]; k.Conflicts > most[k.Name] && !strings.HasPrefix(k.Name, "_") {
				most[k.Name] = k.Conflicts
			}
		}
	}
	if len(most) == 0 {
		return nil
	}
	names, total := slices.Sorted(maps.Keys(most)), 0
	for _, n := range most {
		total += n
	}
	return []string{fmt.Sprintf("conflicts: %s with concurrent values in %s ('meshkv ls %s --conflicts' lists them)", display.Keys(total), formatNames(names), names[0])}
}

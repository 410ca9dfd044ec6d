package measure

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// Metrics scrapes an agent, and returns the values by series, such as
// meshkv_ops_issued_total{keyspace="bench"}.
func Metrics(ctx context.Context, a *agents.Agent) (map[string]float64, error) {
	ctx, cancel := context.WithTimeout(ctx, agents.Timeout)
	defer cancel()
	page, err := a.Do(ctx, http.MethodGet, "/metrics", "")
	if err != nil {
		return nil, fmt.Errorf("metrics of %s: %w", a.Name, err)
	}
	values := make(map[string]float64)
	for line := range strings.Lines(string(page)) {
		line = strings.TrimSpace(line)
		space := strings.LastIndexByte(line, ' ') // a label may contain spaces
		if space < 0 || line[0] == '#' {
			continue
		}
		if values[line[:space]], err = strconv.ParseFloat(line[space+1:], 64); err != nil {
			return nil, fmt.Errorf("metrics of %s: %w", a.Name, err)
		}
	}
	return values, nil
}

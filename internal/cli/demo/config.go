package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// The sample configuration has one setting.
const (
	configKeyspace = "config"
	logLevelKey    = "log-level"
)

// storeConfig writes the sample configuration at a server, and waits until all nodes have it.
func (c *cluster) storeConfig(ctx context.Context) error {
	if err := c.nodes[0].put(ctx, configKeyspace, logLevelKey, []byte("info"), false); err != nil {
		return err
	}
	_, err := c.waitEqual(ctx, c.nodes, configKeyspace)
	return err
}

// reconfigure changes the sample configuration at the last node, and checks that watches at
// the other running nodes deliver the change. It follows [tour.loseServers].
func (t *tour) reconfigure(ctx context.Context) (string, error) {
	const level = "debug"
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	writer := t.c.last()
	watches := make(map[*demoNode]client.Watch)
	for _, n := range t.c.running() {
		if n == writer {
			continue
		}
		w, err := n.watch(ctx, configKeyspace, logLevelKey)
		if err != nil {
			return "", err
		}
		defer w.Close()
		watches[n] = w
	}
	start := time.Now()
	if err := writer.put(ctx, configKeyspace, logLevelKey, []byte(level), false); err != nil {
		return "", err
	}
	for n, w := range watches {
		if err := awaitPut(ctx, w, logLevelKey); err != nil {
			return "", fmt.Errorf("%s: %w", n.name, err)
		}
		e, err := n.get(ctx, configKeyspace, logLevelKey)
		if err != nil {
			return "", fmt.Errorf("%s: %w", n.name, err)
		}
		if string(e.Value) != level {
			return "", fmt.Errorf("%s shows %q for key %s, not %q", n.name, e.Value, logLevelKey, level)
		}
	}
	return fmt.Sprintf("%s set %s/%s to %s; every other running node has it after %v",
		writer.name, configKeyspace, logLevelKey, level, display.Duration(time.Since(start))), nil
}

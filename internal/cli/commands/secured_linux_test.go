//go:build integration

package commands

import (
	"bufio"
	"strings"
	"testing"
)

// On a terminal, "agent --init" prints join commands that work for other nodes. Ctrl-C
// stops it gracefully.
func TestInitOnTerminal(t *testing.T) {
	t.Parallel()
	user, tty := openTerminal(t)
	cmd := program(t, "agent", "--init", "--name", "host-1", "--data-dir", t.TempDir(), "--bind", "127.0.0.1:0", "--http", "off")
	cmd.Stderr = tty
	p := startOnTerminal(t, cmd, tty)
	var seen []string
	var joins []string
	for lines := bufio.NewScanner(user); lines.Scan(); {
		drawn := strings.Split(lines.Text(), eraseRow)
		line := strings.TrimSpace(drawn[len(drawn)-1]) // the terminal shows only what follows the last erase
		if line == "" {
			continue
		}
		seen = append(seen, line)
		if _, join, ok := strings.Cut(line, "meshkv agent --join "); ok {
			joins = append(joins, join)
		}
		if strings.HasSuffix(line, "ready") {
			break
		}
	}
	if len(seen) != 4 || len(joins) != 2 || !strings.HasPrefix(seen[0], "cluster ") || !strings.HasPrefix(joins[0], "mkvs_") || !strings.HasPrefix(joins[1], "mkvj_") {
		t.Fatalf("got %q", seen)
	}
	startAgentProcess(t, "host-2", "--join", joins[0])
	if _, err := user.WriteString("\x03"); err != nil {
		t.Fatal(err)
	}
	if code := p.wait().code; code != 0 {
		t.Errorf("code %d after Ctrl-C", code)
	}
}

//go:build integration

package commands

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// asProgram is a shell script that provides the "meshkv" command. It makes commands
// that would run until interrupted exit after printing the current state.
const asProgram = `#!/bin/bash
export %s=1
case " $* " in
*" watch "*" -- "*)
	exec 3< <(exec %[2]q "$@")
	read -r line <&3 && kill $! ;;
*" watch "*) exec %[2]q "$@" --until-synced ;;
*" --observe "*)
	exec 3< <(exec %[2]q "$@")
	read -r line <&3
	kill $!
	echo "$line" ;;
*) exec %[2]q "$@" ;;
esac
`

// The examples for a single node work as written, in order, and the commands of their console
// blocks print what the page shows.
func TestHowTo(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("SKIPPED, NOT TESTED: there is no bash")
	}
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "conf", "db"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"meshkv":      fmt.Sprintf(asProgram, runAsProgram, self),
		"backup.sh":   "#!/bin/sh\ntest -n \"$MESHKV_FENCING_TOKEN\"\n",
		"reload.sh":   "#!/bin/sh\necho reloaded\n",
		"conf/db/url": "postgres://db1",
		"scheduler":   "#!/bin/sh\ntrue\n",
		"app.env":     "export DB_HOST=db1\nCITY=\"Zurich office\"\n",
		"hosts.csv":   "Host name,IP address\nweb-1,10.0.0.1\n",
		"merged.json": `{"port":8080}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	a := startAgentProcess(t, "host-1", "--server", "--bootstrap-servers", "host-1")

	for _, title := range []string{
		"guide/keys.md", "guide/locks.md", "reference/keyspaces.md", "guide/get-data-back.md#Undo a bad write",
		"reference/repairs.md#Roll back to an earlier state", "guide/get-data-back.md#Restore a removed keyspace", "guide/erase.md",
	} {
		text := readSection(t, title)
		var commands strings.Builder
		var steps []manual.Step
		output := func(step int) string { return filepath.Join(dir, fmt.Sprint("output-", step)) }
		for i, block := range strings.Split(text, "```") {
			if i%2 == 0 {
				continue
			}
			language, code, _ := strings.Cut(block, "\n")
			if language != "console" {
				commands.WriteString(code)
				continue
			}
			for _, step := range manual.Steps(t, code) {
				format := "%s >%q 2>&1\n"
				if strings.HasPrefix(step.Output, "meshkv: ") { // the page shows an error
					format = "! %s >%q 2>&1 || exit 1\n"
				}
				fmt.Fprintf(&commands, format, step.Command, output(len(steps)))
				steps = append(steps, step)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		cmd := exec.CommandContext(ctx, bash, "-euc", strings.ReplaceAll(commands.String(), "10.0.0.8", a.API))
		cmd.Dir, cmd.WaitDelay = dir, waitTimeout // an observer holds stderr open until it has handled its signal
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "HOME="+dir, raceOptions, "MESHKV_ADDR="+a.API, "MESHKV_TIMEOUT=60s")
		out, err := cmd.CombinedOutput()
		cancel()
		if err != nil || commands.Len() == 0 {
			t.Errorf("%s: %v\n%s\n%s", title, err, &commands, out)
			continue
		}
		for i, step := range steps {
			if got := manual.Read(t, output(i)); !step.Matches(got) {
				t.Errorf("%s: %s printed\n%swant\n%s", title, step.Command, got, step.Output)
			}
		}
	}
}
